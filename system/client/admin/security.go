package admin

import (
	"context"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// WhoAmI returns the owner of a bearer token or JWT, or the caller if token is empty. It returns
// Unauthenticated if the masters do not accept that credential.
func (m *Masters) WhoAmI(ctx context.Context, token string) (*security.Principal, error) {
	response, err := callLeader(ctx, m, "authenticate",
		func(ctx context.Context, conn host.Conn) (*pb.Principal, error) {
			return pb.NewSecurityClient(conn).WhoAmI(ctx, &pb.WhoAmIRequest{Token: token})
		})
	if err != nil {
		return nil, err
	}
	return security.PrincipalFromProto(response), nil
}

// RotateKeys makes the masters sign block tokens with a new key, and returns the number of keys
// that are now accepted. With dropOld, all earlier tokens become invalid, and clients replace them.
func (m *Masters) RotateKeys(ctx context.Context, dropOld bool) (int, error) {
	response, err := callLeader(ctx, m, "rotate keys",
		func(ctx context.Context, conn host.Conn) (*pb.RotateKeysResponse, error) {
			return pb.NewSecurityClient(conn).RotateKeys(ctx, &pb.RotateKeysRequest{DropOld: dropOld})
		})
	return int(response.GetKeys()), err
}

// Certificates returns the holders of the certificates that the masters are using, by address. It
// omits masters that do not respond.
func (m *Masters) Certificates(ctx context.Context) map[string]*security.Principal {
	all := map[string]*security.Principal{}
	for _, r := range m.reports(ctx, &pb.ReportRequest{}) {
		if c := r.report.GetCertificate(); c != nil {
			all[r.address] = security.PrincipalFromProto(c)
		}
	}
	return all
}

package oracle

import "github.com/forebay/forebay/system/security"

// Credentials checks that the cluster refuses exactly what a credential does not permit.
type Credentials struct {
	Log    *Log
	Client int
}

// Refused checks the outcome of a request that must never succeed. Any error is acceptable, because
// a fault may have kept the request from being judged.
func (o Credentials) Refused(what string, err error) {
	if err == nil {
		o.Log.Report("credentials", "client %d %s", o.Client, what)
	}
}

// Accepted checks the outcome of a permitted request. It may fail, but not with a denial.
func (o Credentials) Accepted(what string, err error) {
	if security.IsDenial(err) {
		o.Log.Report("credentials", "client %d was not allowed to %s: %v", o.Client, what, err)
	}
}

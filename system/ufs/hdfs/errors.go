package hdfs

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
)

// exceptions maps the simple names of Hadoop's exceptions to kinds. The others are UnderStore.
var exceptions = map[string]dfs.Kind{
	"FileNotFoundException":            dfs.NotFound,
	"FileAlreadyExistsException":       dfs.AlreadyExists,
	"ParentNotDirectoryException":      dfs.NotDirectory,
	"PathIsNotEmptyDirectoryException": dfs.NotEmpty,
	"AccessControlException":           dfs.PermissionDenied,
	"AuthorizationException":           dfs.PermissionDenied,
	"SnapshotAccessControlException":   dfs.ReadOnly,
	"InvalidPathException":             dfs.InvalidArgument,
	"HadoopIllegalArgumentException":   dfs.InvalidArgument,
	"PathComponentTooLongException":    dfs.NameTooLong,
	"DSQuotaExceededException":         dfs.NoSpace,
	"NSQuotaExceededException":         dfs.NoSpace,
	"SafeModeException":                dfs.Unavailable,
	"StandbyException":                 dfs.Unavailable,
	"RetriableException":               dfs.Unavailable,
	"ObserverRetryOnActiveException":   dfs.Unavailable,
	// A DataNode's WebHDFS reports these when it cannot reach the NameNode.
	"ConnectException":        dfs.Unavailable,
	"ConnectTimeoutException": dfs.Unavailable,
	"NoRouteToHostException":  dfs.Unavailable,
	"SocketException":         dfs.Unavailable,
	"SocketTimeoutException":  dfs.Unavailable,
	"EOFException":            dfs.Unavailable,
}

var (
	errMissingBlock = dfs.Errorf(dfs.UnderStore, "", "",
		"a block of the file is missing or corrupt in HDFS: check the file with hdfs fsck")
	errChangedWhileOpening = dfs.Errorf(dfs.Unavailable, "", "",
		"the file changed while it was being opened: try again")
)

// classify returns the kind and message for an error of the library. The library reports most
// failures of a connection as plain text, so any error that is not known is Unavailable.
func classify(err error) (dfs.Kind, string) {
	var own *dfs.Error
	var remote hdfs.Error
	if wrapper, ok := errors.AsType[*os.PathError](err); ok {
		err = wrapper.Err
	}

	switch text := err.Error(); {
	case errors.As(err, &own):
		return own.Kind, own.Detail
	case strings.Contains(text, "StandbyException"):
		return dfs.Unavailable, "no NameNode is active; if there are several, mount their name service: " + text
	case errors.As(err, &remote):
		message, _, _ := strings.Cut(remote.Message(), "\n")
		class := remote.Exception()[strings.LastIndexAny(remote.Exception(), ".$")+1:]
		if strings.Contains(message, "is not a directory") {
			return dfs.NotDirectory, message
		} else if strings.Contains(message, "There are 0 datanode(s) running") { // as after a restart
			return dfs.Unavailable, message
		} else if kind, known := exceptions[class]; known {
			return kind, message
		}
		return dfs.UnderStore, class + ": " + message
	case errors.Is(err, context.Canceled):
		return dfs.Canceled, "the request was canceled"
	case err == context.DeadlineExceeded: // A timeout of a connection also matches errors.Is.
		return dfs.DeadlineExceeded, "the server did not answer in time"
	case err == syscall.ENOTEMPTY:
		return dfs.NotEmpty, "remove its entries first"
	case err == syscall.ENOTDIR:
		return dfs.NotDirectory, "a parent is not a directory"
	case err == os.ErrNotExist:
		return dfs.NotFound, "no such file or directory"
	case err == os.ErrExist:
		return dfs.AlreadyExists, "the under store already has an entry with this name"
	case err == os.ErrPermission:
		return dfs.PermissionDenied, "HDFS does not allow the mount's user to do that"
	case err == os.ErrInvalid:
		return dfs.InvalidArgument, "HDFS does not allow this name"
	case text == "no available datanodes" || text == "invalid checksum": // The library has tried all replicas.
		return classify(errMissingBlock)
	case strings.Contains(text, "SASL handshake") && !strings.Contains(text, "Networking_Error"):
		return dfs.PermissionDenied, text + ": check the options principal and keytab"
	default:
		return dfs.Unavailable, "no connection to HDFS: " + text + ": is it running, and is the address right?"
	}
}

// kindOf returns the kind of an error of the library, or 0 for nil.
func kindOf(err error) (kind dfs.Kind) {
	if err != nil {
		kind, _ = classify(err)
	}
	return kind
}

func isAbsent(err error) bool { return kindOf(err) == dfs.NotFound || kindOf(err) == dfs.NotDirectory }

// isException reports whether err is an exception of the NameNode with the given simple name.
func isException(err error, class string) bool {
	var remote hdfs.Error
	return errors.As(err, &remote) && strings.HasSuffix(remote.Exception(), "."+class)
}

// isNoDataNode reports whether the NameNode has found too few DataNodes for a new block.
func isNoDataNode(err error) bool {
	var remote hdfs.Error
	return errors.As(err, &remote) && strings.Contains(remote.Message(), "datanode(s) running")
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// convert converts an error of the library to a dfs.Error whose path is the URI of p. It returns
// nil unchanged.
func (s *Store) convert(err error, op, p string) error {
	if err == nil {
		return nil
	}
	kind, detail := classify(err)
	return &dfs.Error{Kind: kind, Op: op, Path: s.uri(p), Detail: detail, Err: err}
}

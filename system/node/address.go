package node

import (
	"net"
	"os"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// advertisedAddress returns the address that other processes should dial. It never resolves host
// names, which may resolve differently elsewhere.
//
// advertise and listen are the configured addresses, bound is the listener's actual address, and
// fromPeers is this process's entry in master.peers. The result is advertise if that is set, and
// otherwise the host of listen. If that host is a wildcard, the result is fromPeers, or else the
// machine's name. A missing port is taken from bound.
func advertisedAddress(advertise, listen, bound, fromPeers string) (string, error) {
	_, port, _ := net.SplitHostPort(bound)
	if _, _, err := net.SplitHostPort(advertise); err == nil {
		return advertise, nil
	}

	host, _, _ := net.SplitHostPort(listen)
	switch {
	case advertise != "":
		host = strings.Trim(advertise, "[]")
	case !config.IsWildcard(host):
	case fromPeers != "":
		return fromPeers, nil
	default:
		var err error
		host, err = os.Hostname()
		if err != nil {
			return "", dfs.Errorf(dfs.InvalidArgument, "advertise", listen, "the machine has no name (%v): set the "+
				"matching advertise key", err)
		}
	}
	return net.JoinHostPort(host, port), nil
}

// ownPeer returns the journal and client addresses that master.peers lists for this master, if any.
func ownPeer(c *config.Master) (journal, client string) {
	for _, peer := range c.Peers {
		if addresses, ok := strings.CutPrefix(peer, c.ID+"="); ok {
			journal, client, _ = strings.Cut(addresses, "/")
		}
	}
	return journal, client
}

// journalAddress returns the advertised address of a master's journal.
func journalAddress(c *config.Master) (string, error) {
	fromPeers, _ := ownPeer(c)
	return advertisedAddress(c.Journal.Advertise, c.Journal.Address, c.Journal.Address, fromPeers)
}

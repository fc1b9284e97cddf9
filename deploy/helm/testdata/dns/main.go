// Command dns stands in for CoreDNS on a cluster with one node. It resolves the names of pods from
// the hosts files that the kubelet writes for them.
package main

import (
	"log"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

func main() {
	conn, err := net.ListenPacket("udp4", ":53")
	if err != nil {
		log.Fatal(err)
	}

	query := make([]byte, 1500)
	for {
		var m dnsmessage.Message
		n, client, err := conn.ReadFrom(query)
		if err != nil || m.Unpack(query[:n]) != nil || len(m.Questions) != 1 {
			continue
		}

		q := m.Questions[0]
		m.Response, m.Authoritative = true, true
		if ip := lookup(q.Name.String()); ip.Is4() && q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: ip.As4()},
			}}
		}

		if reply, err := m.Pack(); err == nil {
			_, _ = conn.WriteTo(reply, client) // The client retries.
		}
	}
}

// lookup returns the address of the newest pod with a name. Addresses are assigned in order.
func lookup(name string) (newest netip.Addr) {
	files, _ := filepath.Glob("/var/lib/kubelet/pods/*/etc-hosts")
	for _, file := range files {
		text, _ := os.ReadFile(file) // The pod may have been deleted.
		for line := range strings.Lines(string(text)) {
			fields := strings.Fields(line)
			if len(fields) < 2 || fields[1]+"." != name {
				continue
			}
			if ip, _ := netip.ParseAddr(fields[0]); newest.Less(ip) {
				newest = ip
			}
		}
	}
	return newest
}

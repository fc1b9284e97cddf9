package config

import (
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/worker/eviction"
)

// maxDurable is the maximum of client.replication.durable. Anything larger is assumed to be a typo.
const maxDurable = 100

// check validates the configuration and returns the first problem as InvalidArgument, with its
// origin and with secrets masked. It does not inspect the machine, for example to see whether a
// port is free.
func (l *Loaded) check() error {
	c := l.Config
	problems := []problem{
		oneOf("log.level", c.Log.Level, "debug", "info", "warn", "error"),
		oneOf("log.format", c.Log.Format, "text", "json"),
		problemIf("tracing.endpoint", c.Tracing.Endpoint != "" && !strings.HasPrefix(c.Tracing.Endpoint, "http://") &&
			!strings.HasPrefix(c.Tracing.Endpoint, "https://"), "want a URL such as http://localhost:4318"),
		problemIf("tracing.endpoint", strings.ContainsAny(c.Tracing.Endpoint, "@?"),
			"want a URL without credentials or a query: put them in OTEL_EXPORTER_OTLP_HEADERS"),
		problemIf("memory.limit", c.Memory.Limit != 0 && c.Memory.Limit < 256<<20, "want at least 256MiB (269MB)"),
		problemIf("tracing.sample", !(c.Tracing.Sample >= 0 && c.Tracing.Sample <= 1), "want a fraction from 0 to 1"),
		optionalAddress("executor.http.address", c.Executor.HTTP.Address),
		problemIf("locality.machine", len(c.Locality.Machine) > dfs.MaxWorkerNameBytes, "want a shorter name"),
		problemIf("locality.zone", len(c.Locality.Zone) > dfs.MaxWorkerNameBytes, "want a shorter name"),
		within("security.rate", c.Security.Rate, 0, math.MaxInt32),
		problemIf("security.tokenfile", c.Security.TokenFile != "" && c.Security.Token != "",
			"want either a token or a token file, not both"),
		problemIf("security.oidc.issuer",
			c.Security.OIDC.Issuer != "" && !strings.HasPrefix(c.Security.OIDC.Issuer, "https://"),
			"want an https URL"),
		problemIf("security.oidc.audience", c.Security.OIDC.Audience == "", "want the audience of the tokens"),
		problemIf("security.mounts", slices.ContainsFunc(c.Security.Mounts, func(entry string) bool {
			return !strings.HasPrefix(entry, "/") && !strings.Contains(entry, "://")
		}), "want absolute directories, and URIs such as s3://bucket or https://endpoint"),
		address("master.address", c.Master.Address), address("master.journal.address", c.Master.Journal.Address),
		address("worker.address", c.Worker.Address),
		advertised("master.advertise", c.Master.Advertise),
		advertised("master.journal.advertise", c.Master.Journal.Advertise),
		advertised("worker.advertise", c.Worker.Advertise),
		optionalAddress("master.http.address", c.Master.HTTP.Address),
		optionalAddress("worker.http.address", c.Worker.HTTP.Address),
		optionalAddress("gateway.http.address", c.Gateway.HTTP.Address),
		optionalAddress("gateway.s3.address", c.Gateway.S3.Address),
		optionalAddress("gateway.rest.address", c.Gateway.REST.Address),
		problemIf("gateway.s3.region", c.Gateway.S3.Region == "", "want a region such as us-east-1"),
		atLeast("gateway.s3.expiry", c.Gateway.S3.Expiry, time.Second),
		within("gateway.connections", c.Gateway.Connections, 1, 1_000_000),
		within("gateway.requests", c.Gateway.Requests, 1, 100_000),
		atLeast("gateway.timeout", c.Gateway.Timeout, time.Second),
		addresses("client.masters", c.Client.Masters), addresses("worker.masters", c.Worker.Masters),
		problemIf("master.id", c.Master.ID == "" || strings.ContainsAny(c.Master.ID, "=/, "),
			"want a name without = / , or spaces"),
		peers(c.Master.Peers),
		blockSize("master.block.size", c.Master.Block.Size, false),
		blockSize("client.block.size", c.Client.Block.Size, true),
		atLeast("master.journal.election.timeout", c.Master.Journal.Election.Timeout, 50*time.Millisecond),
		atLeast("master.journal.stall.timeout", c.Master.Journal.Stall.Timeout, time.Second),
		atLeast("master.health.interval", c.Master.Health.Interval, 0),
		atLeast("worker.stall.timeout", c.Worker.Stall.Timeout, time.Second),
		atLeast("worker.drain.timeout", c.Worker.Drain.Timeout, 0),
		atLeast("master.session.timeout", c.Master.Session.Timeout, time.Second),
		atLeast("master.worker.lost.timeout", c.Master.Worker.Lost.Timeout, time.Second),
		within("master.jobs.history", c.Master.Jobs.History, 1, 100_000),
		problemIf("master.jobs.retention", c.Master.Jobs.Retention != 0 && c.Master.Jobs.Retention < time.Minute,
			"want 0, or at least a minute, so that clients can see a job's result"),
		within("executor.tasks", c.Executor.Tasks, 0, 256), within("executor.files", c.Executor.Files, 1, 1000),
		atLeast("worker.heartbeat", c.Worker.Heartbeat, 10*time.Millisecond),
		atLeast("client.timeout", c.Client.Timeout, time.Millisecond),
		atLeast("client.keepalive", c.Client.KeepAlive, 100*time.Millisecond),
		// The conditions are negated so that NaN, which YAML can express, is rejected.
		problemIf("worker.watermark.high", !(c.Worker.Watermark.High > 0 && c.Worker.Watermark.High <= 1),
			"want a fraction in (0, 1]"),
		problemIf("worker.watermark.low",
			!(c.Worker.Watermark.Low > 0 && c.Worker.Watermark.Low < c.Worker.Watermark.High),
			"want a fraction above 0 and below worker.watermark.high"),
		problemIf("worker.pack.threshold", c.Worker.Pack.Threshold > dfs.PageSizeBytes, "want at most 1MiB"),
		oneOf("worker.eviction", c.Worker.Eviction, eviction.Names()...),
		oneOf("master.placement", c.Master.Placement, placement.Names()...),
		tiers(c.Worker.Tiers),
		within("client.replication.durable", c.Client.Replication.Durable, 1, maxDurable),
		oneOf("client.consistency", c.Client.Consistency, "linearizable", "followers", "stale"),
		parsed("master.root.sync", errorOf(dfs.ParseSyncInterval(c.Master.Root.Sync))),
		parsed("client.readtype", errorOf(dfs.ParseReadType(c.Client.ReadType))),
		parsed("client.writetype", errorOf(dfs.ParseWriteType(c.Client.WriteType))),
	}

	for _, p := range problems {
		if p.why != "" {
			return dfs.Errorf(dfs.InvalidArgument, "configure", l.origin(p.key), "%s: %s", p.key, MaskURI(p.why))
		}
	}
	return nil
}

// problem describes an invalid value of key. why is empty if the value is valid.
type problem struct{ key, why string }

// problemIf returns a problem if bad is true.
func problemIf(key string, bad bool, why string) problem {
	if !bad {
		return problem{}
	}
	return problem{key, why}
}

// within checks that n is in [lo, hi].
func within(key string, n, lo, hi int) problem {
	return problemIf(key, n < lo || n > hi, fmt.Sprintf("want %d to %d", lo, hi))
}

// oneOf checks that value is one of allowed, case-sensitively.
func oneOf(key, value string, allowed ...string) problem {
	return problemIf(key, !slices.Contains(allowed, value),
		fmt.Sprintf("%q is not one of %s", value, strings.Join(allowed, ", ")))
}

// address checks that value is host:port. An empty host and port 0 are allowed.
func address(key, value string) problem {
	_, port, err := net.SplitHostPort(value)
	if err == nil { // Check the port too, or an invalid one would later look like an unreachable server.
		_, err = strconv.ParseUint(port, 10, 16)
	}
	return problemIf(key, err != nil,
		fmt.Sprintf("%q is not a valid address: want host:port, with a port up to 65535", value))
}

// advertised checks a host or host:port that other machines will dial.
func advertised(key, value string) problem {
	if value == "" {
		return problem{}
	}

	host, port, err := net.SplitHostPort(value)
	if err != nil {
		host = strings.Trim(value, "[]")
		port = "1"
	}

	number, err := strconv.ParseUint(port, 10, 16)
	malformed := strings.ContainsAny(host, "/ ") || (strings.Contains(host, ":") && net.ParseIP(host) == nil)
	return problemIf(key, err != nil || number == 0 || malformed || IsWildcard(host),
		fmt.Sprintf("%q cannot be dialed: want the host or host:port by which other machines reach this one", value))
}

// IsWildcard reports whether host stands for all interfaces, so that it can be listened on but not
// dialed.
func IsWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// optionalAddress is like address, but allows an empty value.
func optionalAddress(key, value string) problem {
	if value == "" {
		return problem{}
	}
	return address(key, value)
}

// addresses checks that values has at least one address and that all are valid.
func addresses(key string, values []string) problem {
	if len(values) == 0 {
		return problem{key, "name at least one master as host:port"}
	}
	for _, v := range values {
		if p := address(key, v); p.why != "" {
			return p
		}
	}
	return problem{}
}

// peers checks the syntax of master.peers. An empty list means a single master.
func peers(values []string) problem {
	for _, v := range values {
		id, where, ok := strings.Cut(v, "=")
		journal, client, both := strings.Cut(where, "/")
		if !ok || id == "" || !both || address("", journal).why != "" || address("", client).why != "" {
			return problem{"master.peers", fmt.Sprintf("%q: want id=journal-address/client-address", v)}
		}
		if advertised("", journal).why != "" || advertised("", client).why != "" {
			return problem{"master.peers", fmt.Sprintf("%q: want addresses that other machines can dial", v)}
		}
	}
	return problem{}
}

// blockSize checks that size is a positive multiple of the page size, or 0 if allowZero is set.
func blockSize(key string, size Size, allowZero bool) problem {
	bad := size < dfs.PageSizeBytes || size%dfs.PageSizeBytes != 0
	return problemIf(key, bad && (!allowZero || size != 0), "want a multiple of the page size, 1MiB")
}

// atLeast checks that d is at least minimum.
func atLeast(key string, d, minimum time.Duration) problem {
	return problemIf(key, d < minimum, fmt.Sprintf("%v is too short: want %v or more", d, minimum))
}

// tiers checks the names, directories and capacities of a worker's tiers.
func tiers(all []Tier) problem {
	if len(all) == 0 {
		return problem{"worker.tiers", "want at least one tier"}
	}

	for _, t := range all {
		switch {
		case !slices.Contains([]string{"MEM", "SSD", "HDD"}, t.Name):
			return problem{"worker.tiers", fmt.Sprintf("%q is not one of MEM, SSD, HDD", t.Name)}
		case t.Dir == "":
			return problem{"worker.tiers", "a tier needs a dir"}
		case t.Capacity < dfs.PageSizeBytes:
			return problem{"worker.tiers", fmt.Sprintf("a capacity of %v holds no page: want 1MiB or more", t.Capacity)}
		}
	}
	return problem{}
}

// parsed converts a parser's error to a problem.
func parsed(key string, err error) problem {
	if err == nil {
		return problem{}
	}
	return problem{key, dfs.DetailOf(err)}
}

// errorOf returns the error from a parser's results.
func errorOf[T any](_ T, err error) error { return err }

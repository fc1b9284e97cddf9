// Package config defines and loads the configuration of masters, workers and clients. It validates
// values and records where each came from, but never acts on them.
//
// A key is a path of yaml tags, such as "master.journal.dir", whose environment variable is
// FOREBAY_MASTER_JOURNAL_DIR. Sizes and durations take units ("64MiB", "10GB", "500ms"). All
// addresses default to loopback.
//
// # Sources
//
// Load starts from Default and applies a YAML file, the environment and flags, in that order. Each
// value's origin is recorded, for example "/etc/x.yaml:7" or "flag --timeout". The result is
// read-only and is not reloaded: a changed file takes effect at the next start.
//
// # Errors
//
// An unknown key, a malformed value and an unusable value are errors, never warnings. The message
// gives the origin, the key and the expected form, or the closest existing key.
//
// # Secrets
//
// Listings and errors mask fields that have the tag "secret", as well as URI passwords and
// secret-looking parameters in any other value (see MaskURI).
//
// # Adding a key
//
// Add a field with yaml and doc tags, a default, and a check if necessary. The file, environment,
// flag and documentation support follow from the field.
package config

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Config is the whole configuration. Each process uses only its own sections, so one file can serve
// all processes on a machine.
type Config struct {
	Log      Log      `yaml:"log"`
	Memory   Memory   `yaml:"memory"`
	Tracing  Tracing  `yaml:"tracing"`
	Security Security `yaml:"security"`
	Locality Locality `yaml:"locality"`
	Master   Master   `yaml:"master"`
	Worker   Worker   `yaml:"worker"`
	Executor Executor `yaml:"executor"`
	Gateway  Gateway  `yaml:"gateway"`
	Client   Client   `yaml:"client"`
}

// Log configures logging to standard error.
type Log struct {
	Level  string `yaml:"level" doc:"minimum log level: debug, info, warn or error"`
	Format string `yaml:"format" doc:"log format: text or json"`
}

// Memory limits a process's memory. Its buffers and caches get shares of that.
type Memory struct {
	Limit Size `yaml:"limit" doc:"memory for the whole process, at least 256MiB; 0 follows its cgroup, or else the machine"`
}

// Tracing configures the export of OpenTelemetry traces.
type Tracing struct {
	Endpoint string  `yaml:"endpoint" doc:"URL of a collector that accepts OTLP over HTTP, such as http://localhost:4318; empty disables tracing"`
	Sample   float64 `yaml:"sample" doc:"fraction of commands and gateway requests to trace, unless the caller has decided"`
}

// Locality says where a worker or client runs, so that data in demand is served from there.
type Locality struct {
	Machine string `yaml:"machine" doc:"name that the workers and clients of one machine share; by default derived from the kernel's boot ID and the network namespace"`
	Zone    string `yaml:"zone" doc:"availability zone or other group of machines within which traffic should stay"`
}

// Security configures credentials, which all processes use, and what servers accept.
type Security struct {
	Certs     string   `yaml:"certs" doc:"directory with ca.crt, tls.crt and tls.key; with it, all connections use TLS"`
	Cluster   string   `yaml:"cluster" doc:"cluster ID that certificates must have; defaults to that of tls.crt or ca.crt"`
	Token     string   `yaml:"token" secret:"true" doc:"bearer token or JWT that a client uses instead of a certificate"`
	TokenFile string   `yaml:"tokenfile" doc:"file with that token, which is read again when it changes"`
	Insecure  bool     `yaml:"insecure" doc:"let a server without certificates listen on any address and trust all callers"`
	Private   bool     `yaml:"private" doc:"make a server without certificates close the connections of all users but its own and root"`
	Secrets   string   `yaml:"secrets" doc:"file with the key that encrypts a master's secrets; defaults to secrets.key in security.certs, or on loopback to a key that the master makes in $XDG_STATE_HOME/forebay"`
	Mounts    []string `yaml:"mounts" doc:"directories, URI prefixes and endpoints that may be mounted; by default any on loopback, and with TLS only remote stores at their standard endpoints"`
	Exported  []string `yaml:"exported" doc:"directories and HDFS URIs whose under stores are as open as their own modes, even below a private directory"`
	Rate      int      `yaml:"rate" doc:"metadata operations per second that a master accepts from each user; 0 means no limit"`
	Audit     string   `yaml:"audit" doc:"directory for a server's audit log; if empty, only administration and denials are recorded, in the server's log"`
	OIDC      OIDC     `yaml:"oidc"`
}

// OIDC makes masters accept the JSON Web Tokens of an OpenID Connect issuer.
type OIDC struct {
	Issuer   string `yaml:"issuer" doc:"HTTPS URL of an OpenID Connect issuer whose tokens the masters accept"`
	Audience string `yaml:"audience" doc:"audience that those tokens must have"`
	CA       string `yaml:"ca" doc:"PEM file with the CA of the issuer's server; defaults to the system's CAs"`
	User     string `yaml:"user" doc:"claim that holds the user's name"`
	Groups   string `yaml:"groups" doc:"claim that holds the user's groups"`
	Prefix   string `yaml:"prefix" doc:"prefix for those names and groups, which keeps them apart from others"`
}

// HTTP configures a process's monitoring endpoint. It has no authentication. Beyond loopback, it
// serves HTTPS with the process's certificate.
type HTTP struct {
	Address  string `yaml:"address" doc:"listen address for /metrics, /healthz and /readyz; empty disables them"`
	Profiles bool   `yaml:"profiles" doc:"also serve /debug/pprof, which exposes the command line and costs CPU while profiling"`
}

// Master configures one master.
type Master struct {
	ID        string        `yaml:"id" doc:"unique name of this master; never reuse it for another"`
	Address   string        `yaml:"address" doc:"listen address for clients and workers"`
	Advertise string        `yaml:"advertise" doc:"host or host:port that clients and workers dial; defaults to master.address"`
	HTTP      HTTP          `yaml:"http"`
	Journal   Journal       `yaml:"journal"`
	Peers     []string      `yaml:"peers" doc:"all initial masters, each as id=journal-address/client-address; empty for a single master"`
	Join      bool          `yaml:"join" doc:"on the first start, wait to be added to a cluster instead of bootstrapping one"`
	Bootstrap Bootstrap     `yaml:"bootstrap"`
	Metadata  Metadata      `yaml:"metadata"`
	Root      Root          `yaml:"root"`
	Block     Block         `yaml:"block"`
	Placement string        `yaml:"placement" doc:"policy that chooses the workers of a block: rendezvous or whole-file; the leader's value applies"`
	Session   MasterSession `yaml:"session"`
	Worker    MasterWorker  `yaml:"worker"`
	Jobs      MasterJobs    `yaml:"jobs"`
	Health    Health        `yaml:"health"`
}

// Health configures the leader's periodic health check.
type Health struct {
	Interval time.Duration `yaml:"interval" doc:"how often the leader sends one request to each master and under store, for reports, alerts and the console; 0 disables the check"`
}

// Bootstrap configures how empty masters create a cluster. By default they wait until all of
// master.peers have reported that they are empty too, because an unreachable peer may have the
// cluster's history.
type Bootstrap struct {
	Force bool `yaml:"force" doc:"create a new cluster even if a minority of master.peers is unreachable; use for one start only"`
}

// MasterJobs configures the history of finished jobs. The leader's values apply.
type MasterJobs struct {
	History   int           `yaml:"history" doc:"maximum number of finished jobs to keep"`
	Retention time.Duration `yaml:"retention" doc:"how long to keep finished jobs; 0 keeps them until the history is full"`
}

// Executor configures the task executor in each worker and each forebay job-worker process.
type Executor struct {
	Tasks int  `yaml:"tasks" doc:"number of job tasks to run concurrently; 0 disables a worker's executor"`
	Files int  `yaml:"files" doc:"number of files that a task processes concurrently; eight times as many when loading small files"`
	HTTP  HTTP `yaml:"http"` // only for a job-worker
}

// Journal configures the replicated log. Every mutation waits until a majority of the masters have
// synced it to their journal directories.
type Journal struct {
	Address   string `yaml:"address" doc:"listen address for other masters"`
	Advertise string `yaml:"advertise" doc:"host or host:port that other masters dial; defaults to master.journal.address"`
	Dir       string `yaml:"dir" doc:"directory of the journal; use a disk with low sync latency"`

	Election Election     `yaml:"election"`
	Stall    JournalStall `yaml:"stall"`
}

// Election configures how soon a silent leader is replaced. One whose process exits is replaced at
// once.
type Election struct {
	Timeout time.Duration `yaml:"timeout" doc:"longest pause or loss of contact that a leader survives; use the same value on all masters"`
}

// JournalStall configures the detection of a master's disk that hangs.
type JournalStall struct {
	Timeout time.Duration `yaml:"timeout" doc:"time after which an unfinished disk operation makes a master give up the leadership"`
}

// Metadata configures the inode store. Each master needs its own directory.
type Metadata struct {
	Dir   string        `yaml:"dir" doc:"directory of the inode store"`
	Cache MetadataCache `yaml:"cache"`
}

// MetadataCache sizes the Pebble inode store's caches, which account for most of a master's memory.
// Package node also derives the garbage collector's target from them.
type MetadataCache struct {
	Size   Size `yaml:"size" doc:"size of the inode cache"`
	Blocks Size `yaml:"blocks" doc:"size of the inode store's block cache; each memtable gets a quarter as much, between 4MiB and 64MiB"`
}

// Root configures the under store that is mounted at / when a cluster is created. It has no effect
// on a cluster that already has an under-store mount.
type Root struct {
	URI  string `yaml:"uri" doc:"under store to mount at / when the cluster is created; empty for none"`
	Sync string `yaml:"sync" doc:"initial sync interval of the root mount: auto, a duration or never; change it with 'forebay fs mount update'"`
}

// Block configures the block size of new files. Existing files keep their block
// size.
type Block struct {
	Size Size `yaml:"size" doc:"default block size of new files"`
}

// MasterSession configures client sessions. The timeout must be well above client.keepalive,
// because the outcome of an in-flight mutation is lost when its session expires.
type MasterSession struct {
	Timeout time.Duration `yaml:"timeout" doc:"time without contact after which a client's session expires"`
}

// MasterWorker configures how the master tracks workers.
type MasterWorker struct {
	Lost Lost `yaml:"lost"`
}

// Lost configures worker failure detection. The timeout must be well above worker.heartbeat. A
// shorter timeout detects failures sooner, but mistakes more pauses for failures.
type Lost struct {
	Timeout time.Duration `yaml:"timeout" doc:"time without a heartbeat after which a worker is considered lost"`
}

// Worker configures one worker.
type Worker struct {
	Address   string        `yaml:"address" doc:"listen address for clients"`
	Advertise string        `yaml:"advertise" doc:"host or host:port that clients dial; defaults to worker.address"`
	HTTP      HTTP          `yaml:"http"`
	Masters   []string      `yaml:"masters" doc:"addresses of all masters"`
	Dir       string        `yaml:"dir" doc:"directory for this worker's identity and, by default, its cache"`
	Tiers     []Tier        `yaml:"tiers" doc:"storage tiers, fastest first, each with name, dir and capacity; as a string: NAME:DIR:CAPACITY,..."`
	Watermark Watermark     `yaml:"watermark"`
	Eviction  string        `yaml:"eviction" doc:"eviction policy: epoch, s3-fifo, lru, sieve or w-tinylfu"`
	Heartbeat time.Duration `yaml:"heartbeat" doc:"interval between heartbeats to the master"`
	Pack      Pack          `yaml:"pack"`
	Scrub     Scrub         `yaml:"scrub"`
	Promote   Promote       `yaml:"promote"`
	Demote    Demote        `yaml:"demote"`
	Stall     TierStall     `yaml:"stall"`
	Drain     Drain         `yaml:"drain"`
}

// TierStall configures the detection of a tier whose disk hangs.
type TierStall struct {
	Timeout time.Duration `yaml:"timeout" doc:"time after which an unfinished disk operation makes the worker bypass its tier"`
}

// Drain configures how a worker stops.
type Drain struct {
	Timeout time.Duration `yaml:"timeout" doc:"how long a worker waits for the writes in progress after SIGTERM; a second signal ends the wait"`
}

// Tier is one storage tier of a worker. Capacity is how much the worker may use, so leave headroom
// on the disk. Several tiers may have the same name.
type Tier struct {
	Name     string `yaml:"name"` // MEM, SSD or HDD
	Dir      string `yaml:"dir"`
	Capacity Size   `yaml:"capacity"`
}

// Watermark configures background eviction, as fractions of a tier's capacity. Low must be below
// High.
type Watermark struct {
	High float64 `yaml:"high" doc:"fraction of a tier's capacity at which background eviction starts"`
	Low  float64 `yaml:"low" doc:"fraction of a tier's capacity at which background eviction stops"`
}

// Promote limits the promotion of hot and CACHE_PROMOTE blocks to the fastest tier.
type Promote struct {
	Rate Size `yaml:"rate" doc:"maximum bytes per second promoted to the fastest tier; 0 disables promotion"`
}

// Demote limits the demotion of evicted blocks to a lower tier. Blocks beyond the limit are
// dropped, so that writers do not wait for a slow disk.
type Demote struct {
	Rate Size `yaml:"rate" doc:"maximum bytes per second demoted to a lower tier instead of dropped; 0 disables demotion"`
}

// Pack configures which files a worker stores together in segments.
type Pack struct {
	Threshold Size `yaml:"threshold" doc:"persisted files shorter than this are packed into shared segment files, and get no FUSE passthrough; at most 1MiB; 0 disables packing"`
}

// Scrub configures the background verification of cached pages, which competes with reads for the
// disk.
type Scrub struct {
	Rate Size `yaml:"rate" doc:"bytes per second read in the background to verify checksums; 0 disables scrubbing"`
}

// Gateway configures a gateway, which also uses the client's settings.
type Gateway struct {
	S3          GatewayS3     `yaml:"s3"`
	REST        GatewayREST   `yaml:"rest"`
	TLS         GatewayTLS    `yaml:"tls"`
	HTTP        HTTP          `yaml:"http"`
	Connections int           `yaml:"connections" doc:"connections on each port; at the limit, a new one replaces the one that has been idle longest"`
	Requests    int           `yaml:"requests" doc:"concurrent requests of one user to one bucket; further requests wait for up to 5s; one user gets at most twice this, and all users four times"`
	Timeout     time.Duration `yaml:"timeout" doc:"time after which the gateway disconnects a client that neither sends nor receives"`
	Partial     bool          `yaml:"partial" doc:"let S3 and WebHDFS listings omit, instead of fail for, store entries that have no valid path; and S3 listings directories that the store refuses to list"`
}

// GatewayS3 configures the S3 API.
type GatewayS3 struct {
	Address string        `yaml:"address" doc:"listen address for the S3 API; empty disables it"`
	Region  string        `yaml:"region" doc:"region for which S3 clients must sign their requests"`
	Domain  string        `yaml:"domain" doc:"host name whose subdomains are buckets, for virtual-hosted addressing"`
	Expiry  time.Duration `yaml:"expiry" doc:"age at which an unfinished multipart upload is removed"`
}

// GatewayREST configures the REST API and WebHDFS, which share an address.
type GatewayREST struct {
	Address string `yaml:"address" doc:"listen address for the REST API and WebHDFS; empty disables them"`
}

// GatewayTLS enables HTTPS.
type GatewayTLS struct {
	Cert string `yaml:"cert" doc:"PEM file with the certificate chain; with it, the gateway serves only HTTPS"`
	Key  string `yaml:"key" doc:"PEM file with the certificate's private key"`
}

// Client configures the command line, gateways and FUSE mounts. Go programs that use package client
// configure it directly instead.
type Client struct {
	Masters     []string      `yaml:"masters" doc:"addresses of all masters"`
	User        string        `yaml:"user" doc:"user to act as, which only admins may choose; defaults to the owner of the credential"`
	Groups      []string      `yaml:"groups" doc:"groups to act with, which only admins may choose"`
	ReadType    string        `yaml:"readtype" doc:"default read type: CACHE, CACHE_PROMOTE or NO_CACHE"`
	Consistency string        `yaml:"consistency" doc:"consistency of metadata reads: linearizable, followers (linearizable, served by followers) or stale"`
	WriteType   string        `yaml:"writetype" doc:"default write type: CACHE_THROUGH, MUST_CACHE, THROUGH or ASYNC_THROUGH"`
	Block       ClientBlock   `yaml:"block"`
	Replication Replication   `yaml:"replication"`
	Timeout     time.Duration `yaml:"timeout" doc:"timeout for operations that have no deadline of their own"`
	KeepAlive   time.Duration `yaml:"keepalive" doc:"interval between session keepalives"`
	ReadAhead   Size          `yaml:"readahead" doc:"maximum readahead for a sequential reader"`
	Prefetch    bool          `yaml:"prefetch" doc:"have workers fetch the rest of a directory after several of its small files missed the cache, and of a mapped file after many faults"`
	ReadBuffers Size          `yaml:"readbuffers" doc:"total readahead memory for all open files of a process; 0 uses the default"`
	Local       bool          `yaml:"local" doc:"use short-circuit reads for data cached by a worker on this machine"`
}

// ClientBlock configures the block size of the files that a client creates.
type ClientBlock struct {
	Size Size `yaml:"size" doc:"block size of new files; 0 uses master.block.size"`
}

// Replication configures the number of replicas of unpersisted data. With 1, the loss of a worker
// loses the acknowledged writes that have not reached the under store.
type Replication struct {
	Durable int `yaml:"durable" doc:"number of workers that must have a block before an ASYNC_THROUGH write is acknowledged"`
}

// Default returns a new, valid default configuration. Its directories are relative to the working
// directory, which suits a trial; a deployment should set absolute paths.
func Default() *Config {
	return &Config{
		Log: Log{Level: "info", Format: "text"}, Tracing: Tracing{Sample: 0.01},
		Security: Security{
			Rate: 50_000, OIDC: OIDC{Audience: "forebay", User: "sub", Groups: "groups", Prefix: "oidc-"},
		},
		Master: Master{
			ID: "master-1", Address: "127.0.0.1:19998", HTTP: HTTP{Address: "127.0.0.1:19999"},
			Journal: Journal{
				Address: "127.0.0.1:19997", Dir: "forebay/journal", Election: Election{Timeout: time.Second},
				Stall: JournalStall{Timeout: 10 * time.Second},
			},
			Metadata: Metadata{
				Dir: "forebay/metadata", Cache: MetadataCache{Size: 256 << 20, Blocks: 256 << 20},
			},
			Root: Root{Sync: "auto"}, Placement: "rendezvous",
			Block:   Block{Size: dfs.DefaultBlockSizeBytes},
			Session: MasterSession{Timeout: 2 * time.Minute},
			Worker:  MasterWorker{Lost: Lost{Timeout: 10 * time.Second}},
			Health:  Health{Interval: 30 * time.Second},
			Jobs:    MasterJobs{History: 1000, Retention: 30 * 24 * time.Hour},
		},
		Executor: Executor{Tasks: 4, Files: 16},
		Worker: Worker{
			Address: "127.0.0.1:29999", HTTP: HTTP{Address: "127.0.0.1:30000"}, Masters: []string{"127.0.0.1:19998"},
			Dir: "forebay/worker", Tiers: []Tier{{Name: "SSD", Dir: "forebay/worker/ssd", Capacity: 10 << 30}},
			Watermark: Watermark{High: 0.95, Low: 0.85}, Eviction: "epoch", Heartbeat: time.Second,
			Pack: Pack{Threshold: 1 << 20}, Scrub: Scrub{Rate: 16 << 20},
			Promote: Promote{Rate: 64 << 20}, Demote: Demote{Rate: 256 << 20},
			Stall: TierStall{Timeout: 10 * time.Second}, Drain: Drain{Timeout: 5 * time.Minute},
		},
		Gateway: Gateway{
			S3: GatewayS3{
				Address: "127.0.0.1:20008", Region: "us-east-1", Domain: "localhost", Expiry: 7 * 24 * time.Hour,
			},
			REST: GatewayREST{Address: "127.0.0.1:20009"}, HTTP: HTTP{Address: "127.0.0.1:20010"},
			Connections: 8192, Requests: 256, Timeout: time.Minute,
		},
		Client: Client{
			Masters: []string{"127.0.0.1:19998"}, ReadType: "CACHE", Consistency: "linearizable",
			WriteType:   "CACHE_THROUGH",
			Replication: Replication{Durable: 1}, Timeout: 30 * time.Second, KeepAlive: 30 * time.Second,
			ReadAhead: 2 << 30, ReadBuffers: 512 << 20, Local: true, Prefetch: true,
		},
	}
}

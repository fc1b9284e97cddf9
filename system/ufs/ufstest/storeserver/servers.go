package storeserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/ncw/swift/v2"
)

// Bucket is the name of every object store's bucket.
const Bucket = "bucket"

// In all functions of this file, the server listens on its port 0, and the proxy on port 1.

func (s *Server) startMinIO(ctx context.Context) error {
	s.Name = "S3 (MinIO)"
	s.Root = "s3://" + Bucket
	s.WrongSecret = map[string]string{"secret_key": "wrong"}
	s.Options = map[string]string{
		"endpoint": "http://" + s.address(1), "access_key": "tester", "secret_key": "secret-key",
	}

	p, err := s.run(ctx, 0, append([]string{
		"MINIO_ROOT_USER=tester", "MINIO_ROOT_PASSWORD=secret-key", "MINIO_BROWSER=off", "MINIO_UPDATE=off",
		"MINIO_CI_CD=1", "MINIO_KMS_SECRET_KEY=test-key:Zm9yZWJheS10ZXN0LWtleS0zMi1ieXRlcy1sb25nISE=",
	}, s.cfg.Env...), Installed("minio/bin/minio"), "server", "--quiet", "--address", s.address(0),
		"--certs-dir", s.path("certs"), s.path("data"))

	if err = errors.Join(err, s.Proxy.forward(s.address(1), s.address(0))); err != nil {
		return err
	}

	s.useRestartOutage(p)
	return p.waitUntil(ctx, "the bucket exists", func() bool {
		return s.MinIO().MakeBucket(ctx, Bucket, minio.MakeBucketOptions{}) == nil
	})
}

// MinIO returns a client for a server with the scheme s3.
func (s *Server) MinIO() *minio.Client {
	c, _ := minio.New(s.address(1), &minio.Options{ // The address is valid.
		Creds: credentials.NewStaticV4(s.Options["access_key"], s.Options["secret_key"], ""),
	})
	return c
}

// AzuriteKey is the published key of Azurite's account.
const AzuriteKey = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="

func (s *Server) startAzurite(ctx context.Context) error {
	s.Name = "Azure (Azurite)"
	s.Root = "az://" + Bucket
	s.WrongSecret = map[string]string{"account_key": "d3Jvbmc="}
	s.Options = map[string]string{
		"endpoint": "http://" + s.address(1) + "/devstoreaccount1", "account": "devstoreaccount1",
		"account_key": AzuriteKey,
	}
	s.useDisconnectOutage()
	_, err := s.run(ctx, 0, nil, Installed("node_modules/.bin/azurite-blob"), "--blobPort", s.port(0),
		"--location", s.path("data"), "--silent", "--skipApiVersionCheck", "--disableTelemetry")
	if err = errors.Join(err, s.Proxy.forward(s.address(1), s.address(0))); err == nil {
		_, err = s.Azure().Create(ctx, nil)
	}
	return err
}

// Azure returns a client for the container of a server with the scheme az.
func (s *Server) Azure() *container.Client {
	// The key and the URL are valid.
	key, _ := container.NewSharedKeyCredential(s.Options["account"], AzuriteKey)
	c, _ := container.NewClientWithSharedKeyCredential(s.Options["endpoint"]+"/"+Bucket, key, nil)
	return c
}

func (s *Server) startGCS(ctx context.Context) error {
	endpoint := "http://" + s.address(1)
	s.Name = "GCS (fake)"
	s.Root = "gs://" + Bucket
	s.Options = map[string]string{"endpoint": endpoint, "anonymous": "true"}
	s.useDisconnectOutage()
	_, err := s.run(ctx, 0, nil, Installed("fake-gcs-server"), "-scheme", "http", "-host", "127.0.0.1",
		"-port", s.port(0),
		"-backend", "memory", "-external-url", endpoint, "-log-level", "error")
	if err = errors.Join(err, s.Proxy.forward(s.address(1), s.address(0))); err != nil {
		return err
	}

	r, err := http.Post(endpoint+"/storage/v1/b?project=test", "application/json",
		strings.NewReader(`{"name":"`+Bucket+`"}`))
	if err != nil {
		return err
	}
	return r.Body.Close()
}

func (s *Server) startSwift(ctx context.Context) error {
	s.Name = "Swift"
	s.Root = "swift://" + Bucket
	s.WrongSecret = map[string]string{"password": "wrong"}
	s.Options = map[string]string{
		"auth_url": "http://" + s.address(1) + "/auth/v1.0", "user": "test:tester", "password": "secret",
	}
	s.Memcached = s.address(5)
	args := []string{
		"/usr/bin/python3", s.path("scripts/swift_server.py"), s.path("data"), s.port(0), s.port(2),
		s.port(3), s.port(4),
		s.Memcached,
	}

	_, err := s.run(ctx, 5, nil, "memcached", "-l", "127.0.0.1", "-p", s.port(5), "-u", "nobody")
	if err == nil && s.cfg.Keystone {
		s.KeystoneURL = "http://" + s.address(6) + "/v3"
		args = append(args, s.KeystoneURL)
		_, err = s.run(ctx, 6, nil, "bash", s.path("scripts/keystone_server"), s.path("keystone"),
			s.port(6), s.address(1))
	}

	if err != nil {
		return err
	}

	p, err := s.run(ctx, 0, nil, args...)
	if err = errors.Join(err, s.Proxy.forward(s.address(1), s.address(0))); err != nil {
		return err
	}

	s.useRestartOutage(p)
	return s.Swift().ContainerCreate(ctx, Bucket, nil)
}

// Swift returns a client for a server with the scheme swift.
func (s *Server) Swift() *swift.Connection {
	return &swift.Connection{AuthUrl: s.Options["auth_url"], UserName: s.Options["user"], ApiKey: s.Options["password"]}
}

// NameNodes returns the addresses of the NameNodes of a server with the scheme hdfs. At first, the
// second one is active.
func (s *Server) NameNodes() [2]string { return [2]string{s.address(1), s.address(3)} }

func (s *Server) startHDFS(ctx context.Context) error {
	s.Name, s.Root, s.Options = "HDFS", "hdfs://cluster", map[string]string{"conf_dir": s.path("conf")}
	args := []string{
		"java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", Installed("hadoop/*"),
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", s.path("scripts/MiniCluster.java"), s.path("data"),
		s.port(0), s.port(2), strconv.Itoa(cmp.Or(s.cfg.DataNodes, 2)),
	}

	for key, value := range s.cfg.Settings {
		args = append(args, key+"="+value)
	}

	p, err := s.run(ctx, 0, s.cfg.Env, args...)
	if err = errors.Join(err, s.writeHadoopConf(), s.Proxy.forward(s.address(1), s.address(0)),
		s.Proxy.forward(s.address(3), s.address(2))); err != nil {
		return err
	}

	answers := 0
	await := func(ctx context.Context) error {
		answers++
		return p.waitUntil(ctx, "it is ready", func() bool {
			return strings.Count("\n"+p.output(), "\nready") >= answers
		})
	}

	s.Command = func(ctx context.Context, command string) error {
		if _, err := fmt.Fprintln(p.stdin, command); err != nil {
			return err
		}
		return await(ctx)
	}

	s.OutageKind, s.Outage = "failover, DataNode restart", func(ctx context.Context) error {
		if err := s.Command(ctx, "failover 0"); err != nil {
			return err
		}
		return s.Command(ctx, "restart-datanode")
	}
	return await(ctx)
}

// writeHadoopConf writes the configuration for the clients of HDFS.
func (s *Server) writeHadoopConf() error {
	properties := map[string]string{
		"dfs.nameservices": "cluster", "dfs.ha.namenodes.cluster": "a,b", "dfs.replication": "2",
		"dfs.namenode.rpc-address.cluster.a": s.NameNodes()[0], "dfs.namenode.rpc-address.cluster.b": s.NameNodes()[1],
		"dfs.client.failover.proxy.provider.cluster": "org.apache.hadoop.hdfs.server.namenode.ha." +
			"ConfiguredFailoverProxyProvider",
	}

	maps.Copy(properties, s.cfg.Settings)
	xml := []byte("<configuration>\n")
	for name, value := range properties {
		xml = fmt.Appendf(xml, "<property><name>%s</name><value>%s</value></property>\n", name, value)
	}

	return errors.Join(os.Mkdir(s.path("conf"), 0o755),
		os.WriteFile(s.path("conf/core-site.xml"), []byte("<configuration/>\n"), 0o644),
		os.WriteFile(s.path("conf/hdfs-site.xml"), append(xml, "</configuration>\n"...), 0o644))
}

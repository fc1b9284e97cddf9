package hdfs

import (
	"cmp"
	"net"
	"os"
	"os/user"
	"strconv"
	"strings"
	"time"

	"github.com/colinmarc/hdfs/v2"
	"github.com/colinmarc/hdfs/v2/hadoopconf"
	krbclient "github.com/jcmturner/gokrb5/v8/client"
	krbconfig "github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"

	"github.com/forebay/forebay/system/ufs"
)

// ioTimeout limits the wait for one response of a NameNode or DataNode.
const ioTimeout = 30 * time.Second

// defaultDataNodeTimeout is the default of dfs.client.socket-timeout.
const defaultDataNodeTimeout = time.Minute

// options are the under-store mount options that configure the library.
type options struct{ confDir, user, principal, keytab, krb5Conf, ca string }

// resolve combines o with Hadoop's configuration files. It also takes the replication and the
// timeout for s from them.
func (o options) resolve(authority string, s *Store) (c hdfs.ClientOptions, err error) {
	var conf hadoopconf.HadoopConf
	if o.confDir == "" {
		conf, err = hadoopconf.LoadFromEnvironment()
	} else {
		conf, err = hadoopconf.Load(o.confDir)
		if err == nil && conf == nil {
			return c, ufs.InvalidOption("conf_dir",
				"%s has no core-site.xml or hdfs-site.xml: put them on every server", o.confDir)
		}
	}

	if err != nil {
		return c, ufs.InvalidOption("conf_dir", "%v", err)
	} else if s.replication < 0 {
		return c, ufs.InvalidOption("replication", "it must be positive")
	} else if s.blockSize < 0 || s.blockSize%512 != 0 {
		return c, ufs.InvalidOption("block_size", "it must be a positive multiple of 512")
	}

	configured, _ := strconv.ParseInt(conf["dfs.replication"], 10, 16) // If it is missing, this is 0.
	s.replication = cmp.Or(s.replication, configured)

	s.dataNodeTimeout = defaultDataNodeTimeout
	if milliseconds, _ := strconv.Atoi(conf["dfs.client.socket-timeout"]); milliseconds > 0 {
		s.dataNodeTimeout = time.Duration(milliseconds) * time.Millisecond
	}

	c = hdfs.ClientOptionsFromConf(conf)
	if service := conf.NamenodesForNameservice(authority); service != nil {
		c.Addresses = service
	} else if authority != "" {
		c.Addresses = strings.Split(authority, ",")
	}

	for i, address := range c.Addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			c.Addresses[i] = address + ":8020"
		}
	}

	if len(c.Addresses) == 0 {
		return c, ufs.InvalidOption("conf_dir",
			"no NameNode is configured: mount hdfs://HOST:PORT/PATH, or set conf_dir")
	}

	c.DatanodeDialFunc = dialWithTimeout(min(ioTimeout, s.dataNodeTimeout))
	c.NamenodeReadTimeout, c.NamenodeWriteTimeout = ioTimeout, ioTimeout
	c.User = cmp.Or(o.user, os.Getenv("HADOOP_USER_NAME"))
	if c.User == "" {
		current, err := user.Current()
		if err != nil {
			return c, ufs.InvalidOption("user", "it is not set, and this process's user has no name: %v", err)
		}
		c.User = current.Username
	}

	if c.KerberosClient != nil || o.principal+o.keytab != "" {
		if c.KerberosServicePrincipleName == "" {
			return c, ufs.InvalidOption("conf_dir", "Kerberos needs dfs.namenode.kerberos.principal in hdfs-site.xml")
		}
		c.KerberosClient, err = o.kerberos()
	}
	return c, err
}

// kerberos returns a client that logs in with the keytab whenever that is necessary.
func (o options) kerberos() (*krbclient.Client, error) {
	if o.principal == "" || o.keytab == "" {
		return nil, ufs.InvalidOption("principal", "Kerberos needs principal and keytab_file")
	}

	keys := keytab.New()
	if keys.Unmarshal([]byte(o.keytab)) != nil { // The error would show the keys.
		return nil, ufs.InvalidOption("keytab", "it is not a keytab: to name a file, use keytab_file")
	}

	conf, err := krbconfig.Load(cmp.Or(o.krb5Conf, os.Getenv("KRB5_CONFIG"), "/etc/krb5.conf"))
	if _, tolerable := err.(krbconfig.UnsupportedDirective); err != nil && !tolerable {
		return nil, ufs.InvalidOption("krb5_conf", "%v", err)
	}

	name, realm, _ := strings.Cut(o.principal, "@")
	if machine, err := os.Hostname(); err == nil {
		name = strings.Replace(name, "/_HOST", "/"+strings.ToLower(machine), 1)
	}

	return krbclient.NewWithKeytab(name, cmp.Or(realm, conf.LibDefaults.DefaultRealm), keys, conf,
		krbclient.DisablePAFXFAST(true)), nil
}

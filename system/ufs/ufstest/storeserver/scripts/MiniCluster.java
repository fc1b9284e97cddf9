import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.MiniDFSNNTopology;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Runs an HDFS with two NameNodes and two DataNodes. The arguments are its directory, the ports of the NameNodes, and
 * any settings as KEY=VALUE. It prints "ready", and then reads commands and answers each with "ready".
 */
public class MiniCluster {
  public static void main(String[] args) throws Exception {
    // The cluster's threads would keep the process alive after a failed command, and the test would wait for it.
    Thread.currentThread().setUncaughtExceptionHandler((thread, e) -> {
      e.printStackTrace();
      Runtime.getRuntime().halt(1);
    });

    Configuration conf = new HdfsConfiguration();
    conf.set("dfs.blocksize", "4m");
    conf.set("dfs.namenode.acls.enabled", "true");
    conf.set("dfs.ls.limit", "7");
    conf.set("dfs.heartbeat.interval", "1");
    conf.set("dfs.ha.tail-edits.period", "1");
    conf.set("dfs.namenode.redundancy.considerLoad", "false");
    for (int i = 3; i < args.length; i++) {
      conf.set(args[i].split("=", 2)[0], args[i].split("=", 2)[1]);
    }
    UserGroupInformation.setConfiguration(conf);
    MiniDFSNNTopology topology = new MiniDFSNNTopology().addNameservice(new MiniDFSNNTopology.NSConf("cluster")
        .addNN(new MiniDFSNNTopology.NNConf("a").setIpcPort(Integer.parseInt(args[1])))
        .addNN(new MiniDFSNNTopology.NNConf("b").setIpcPort(Integer.parseInt(args[2]))));
    MiniDFSCluster cluster = new MiniDFSCluster.Builder(conf, new File(args[0])).nnTopology(topology).numDataNodes(2).build();
    cluster.waitActive();
    int active = 1; // Clients try the first NameNode first, so they meet a standby.
    cluster.transitionToActive(active);
    cluster.getFileSystem(active).setPermission(new Path("/"), new FsPermission((short) 0777));

    Map<String, FSDataOutputStream> open = new HashMap<>();
    BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
    System.out.println("ready");
    for (String command; (command = commands.readLine()) != null; System.out.println("ready")) {
      if (command.equals("failover")) {
        cluster.shutdownNameNode(active);
        cluster.transitionToActive(1 - active);
        cluster.restartNameNode(active, false);
        active = 1 - active;
      } else if (command.equals("restart-datanode")) {
        cluster.restartDataNode(0, true);
      } else if (command.startsWith("flush ")) { // flush BYTES PATH creates or reopens PATH, and keeps it open.
        String[] words = command.split(" ", 3);
        if (!open.containsKey(words[2])) {
          FileSystem fs = cluster.getFileSystem(active);
          Path path = new Path(words[2]);
          open.put(words[2], fs.exists(path) ? fs.append(path) : fs.create(path, (short) 2));
        }
        open.get(words[2]).write("x".repeat(Integer.parseInt(words[1])).getBytes());
        open.get(words[2]).hflush();
      } else if (command.startsWith("close ")) {
        open.remove(command.split(" ", 2)[1]).close();
      } else {
        throw new IllegalArgumentException(command);
      }
    }
    Runtime.getRuntime().halt(0);
  }
}

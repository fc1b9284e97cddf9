import java.io.BufferedReader;
import java.io.File;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.MiniDFSNNTopology;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Runs an HDFS with two NameNodes. The arguments are its directory, the ports of the NameNodes, the number of DataNodes,
 * and any settings as KEY=VALUE. It prints "ready", and then reads commands and answers each with "ready".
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
    for (int i = 4; i < args.length; i++) {
      conf.set(args[i].split("=", 2)[0], args[i].split("=", 2)[1]);
    }
    UserGroupInformation.setConfiguration(conf);
    MiniDFSNNTopology topology = new MiniDFSNNTopology().addNameservice(new MiniDFSNNTopology.NSConf("cluster")
        .addNN(new MiniDFSNNTopology.NNConf("a").setIpcPort(Integer.parseInt(args[1])))
        .addNN(new MiniDFSNNTopology.NNConf("b").setIpcPort(Integer.parseInt(args[2]))));
    MiniDFSCluster cluster = new MiniDFSCluster.Builder(conf, new File(args[0])).nnTopology(topology)
        .numDataNodes(Integer.parseInt(args[3])).build();
    cluster.waitActive();
    int active = 1; // Clients try the first NameNode first, so they meet a standby.
    cluster.transitionToActive(active);
    cluster.getFileSystem(active).setPermission(new Path("/"), new FsPermission((short) 0777));

    Map<String, FSDataOutputStream> open = new HashMap<>();
    List<MiniDFSCluster.DataNodeProperties> stopped = new ArrayList<>();
    BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
    System.out.println("ready");
    for (String command; (command = commands.readLine()) != null; System.out.println("ready")) {
      String argument = command.substring(command.indexOf(' ') + 1);
      if (command.startsWith("failover ")) { // failover SECONDS has no active NameNode for that long.
        cluster.shutdownNameNode(active);
        Thread.sleep(1000 * Long.parseLong(argument));
        cluster.transitionToActive(1 - active);
        cluster.restartNameNode(active, false);
        active = 1 - active;
      } else if (command.equals("restart-datanode")) {
        cluster.restartDataNode(0, true);
      } else if (command.startsWith("stop-datanode ")) { // stop-datanode ADDRESS; the NameNodes still list it.
        stopped.add(Objects.requireNonNull(cluster.stopDataNode(argument)));
      } else if (command.equals("start-datanodes")) {
        for (MiniDFSCluster.DataNodeProperties node : stopped) {
          cluster.restartDataNode(node, true);
        }
        stopped.clear();
        for (DataNode node : cluster.getDataNodes()) {
          cluster.waitDatanodeFullyStarted(node, 120_000);
        }
      } else if (command.startsWith("safe-mode ")) { // safe-mode ENTER|LEAVE
        cluster.getFileSystem(active).setSafeMode(SafeModeAction.valueOf(argument));
      } else if (command.startsWith("erasure-code ")) { // erasure-code DIRECTORY needs three DataNodes.
        cluster.getFileSystem(active).enableErasureCodingPolicy("XOR-2-1-1024k");
        cluster.getFileSystem(active).setErasureCodingPolicy(new Path(argument), "XOR-2-1-1024k");
      } else if (command.startsWith("encrypt ")) { // encrypt DIRECTORY needs a key named "key".
        cluster.getFileSystem(active).createEncryptionZone(new Path(argument), "key");
      } else if (command.startsWith("put ")) { // put LOCAL PATH
        String[] words = command.split(" ", 3);
        try (FSDataOutputStream file = cluster.getFileSystem(active).create(new Path(words[2]))) {
          Files.copy(Paths.get(words[1]), file);
        }
      } else if (command.startsWith("get ")) { // get LOCAL PATH
        String[] words = command.split(" ", 3);
        try (InputStream file = cluster.getFileSystem(active).open(new Path(words[2]))) {
          Files.copy(file, Paths.get(words[1]));
        }
      } else if (command.startsWith("locate ")) { // locate LOCAL PATH writes a line with each block's DataNodes.
        String[] words = command.split(" ", 3);
        List<String> lines = new ArrayList<>();
        Path path = new Path(words[2]);
        for (BlockLocation block : cluster.getFileSystem(active).getFileBlockLocations(path, 0, Long.MAX_VALUE)) {
          lines.add(String.join(" ", block.getNames()));
        }
        Files.write(Paths.get(words[1]), lines);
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
        open.remove(argument).close();
      } else {
        throw new IllegalArgumentException(command);
      }
    }
    Runtime.getRuntime().halt(0);
  }
}

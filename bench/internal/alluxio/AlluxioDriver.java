import alluxio.AlluxioURI;
import alluxio.client.file.FileSystem;
import alluxio.client.file.FileSystemContext;
import alluxio.conf.Configuration;
import alluxio.conf.InstancedConfiguration;
import alluxio.conf.PropertyKey;
import alluxio.grpc.CreateDirectoryPOptions;
import alluxio.grpc.CreateFilePOptions;
import alluxio.grpc.OpenFilePOptions;
import alluxio.grpc.ReadPType;
import alluxio.grpc.WritePType;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * AlluxioDriver executes operations through Alluxio's native client.
 *
 * <p>"AlluxioDriver setup [PATH URI]" waits for a worker, mounts the under store if one is given, and
 * exits. "AlluxioDriver serve" answers the requests that {@link Driver} describes.
 */
public final class AlluxioDriver {
  // MUST_CACHE keeps new files and directories out of the under store. The default, ASYNC_THROUGH,
  // needs the job service.
  private static final CreateDirectoryPOptions MKDIR =
      CreateDirectoryPOptions.newBuilder().setWriteType(WritePType.MUST_CACHE).build();
  private static final CreateFilePOptions CREATE =
      CreateFilePOptions.newBuilder().setWriteType(WritePType.MUST_CACHE).build();
  private static final OpenFilePOptions OPEN = OpenFilePOptions.newBuilder().setReadType(ReadPType.CACHE).build();

  public static void main(String[] args) {
    Driver.serve(() -> {
      FileSystemContext context = FileSystemContext.create(Configuration.global());
      FileSystem fs = FileSystem.Factory.create(context);
      if (args[0].equals("serve")) {
        fs.getStatus(new AlluxioURI("/")); // Connect before the first timed operation.
        Map<Integer, FileSystem> own = new ConcurrentHashMap<>();
        return (thread, op, buffer) ->
            execute(op.ownClient ? own.computeIfAbsent(thread, t -> separateClient()) : fs, op, buffer);
      }
      while (context.getCachedWorkers().isEmpty()) {
        Thread.sleep(100);
      }
      if (args.length > 1) {
        fs.mount(new AlluxioURI(args[1]), new AlluxioURI(args[2]));
      }
      return null;
    });
  }

  private static FileSystem separateClient() {
    // The clients of a JVM take turns at a pool of connections, which has only one by default.
    InstancedConfiguration conf = Configuration.copyGlobal();
    conf.set(PropertyKey.USER_NETWORK_RPC_MAX_CONNECTIONS, Integer.MAX_VALUE);
    return FileSystem.Factory.create(FileSystemContext.create(conf));
  }

  private static void execute(FileSystem fs, Driver.Op op, byte[] buffer) throws Exception {
    AlluxioURI path = new AlluxioURI(op.path);
    switch (op.kind) {
      case "mkdir":
        fs.createDirectory(path, MKDIR);
        break;
      case "create":
        fs.createFile(path, CREATE).close();
        break;
      case "stat":
        Driver.expect("length", fs.getStatus(path).getLength(), op.size);
        break;
      case "remove":
        fs.delete(path);
        break;
      case "list":
        Driver.expect("number of entries", fs.listStatus(path).size(), op.size);
        break;
      case "read":
        Driver.read(fs.openFile(path, OPEN), op, buffer);
        break;
      default:
        throw new IllegalArgumentException("unknown kind of operation");
    }
  }
}

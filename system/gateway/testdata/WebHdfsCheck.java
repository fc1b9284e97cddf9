import java.io.DataOutputStream;
import java.io.FileNotFoundException;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.zip.CRC32C;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.*;
import org.apache.hadoop.io.DataOutputBuffer;
import org.apache.hadoop.io.MD5Hash;
import org.apache.hadoop.security.AccessControlException;

/** Checks the parts of Hadoop's FileSystem API that FsShell does not show. */
public class WebHdfsCheck {
  static void check(boolean ok, String what) {
    if (!ok) throw new AssertionError(what);
  }

  static void expect(Class<?> exception, Callable<?> call) {
    try {
      call.call();
    } catch (Exception e) {
      check(exception.isInstance(e), "want " + exception + ", got " + e);
      return;
    }
    check(false, "want " + exception);
  }

  /** Returns the checksum that HDFS has for a file of one block. */
  static FileChecksum checksumOf(byte[] data) throws Exception {
    DataOutputBuffer crcs = new DataOutputBuffer(), blocks = new DataOutputBuffer();
    for (int i = 0; i < data.length; i += 512) {
      CRC32C crc = new CRC32C();
      crc.update(data, i, Math.min(512, data.length - i));
      crcs.writeInt((int) crc.getValue());
    }
    MD5Hash.digest(crcs.getData(), 0, crcs.getLength()).write(blocks);
    return new MD5MD5CRC32CastagnoliFileChecksum(512, 0, MD5Hash.digest(blocks.getData()));
  }

  public static void main(String[] args) throws Exception {
    FileSystem fs = FileSystem.get(new Configuration());
    Path dir = new Path("/data/api"), file = new Path(dir, "a b%2F;c");
    byte[] data = new byte[3_000_001];
    new Random(1).nextBytes(data);
    try (DataOutputStream out = fs.create(file, false)) {
      out.write(data);
    }
    try (FSDataInputStream in = fs.open(file)) {
      for (int offset : new int[] {2_000_000, 5, 3_000_000}) {
        in.seek(offset);
        check(in.readByte() == data[offset], "the byte at " + offset);
      }
      check(in.read() == -1, "the end of the file");
    }
    BlockLocation[] blocks = fs.getFileBlockLocations(file, 0, data.length);
    check(blocks.length == 1 && blocks[0].getHosts()[0].equals("127.0.0.1"), "the block locations");
    check(fs.getFileChecksum(file).equals(checksumOf(data)), "the checksum");
    check(fs.listStatusIterator(dir).next().getPath().getName().equals(file.getName()), "the listing");
    expect(FileAlreadyExistsException.class, () -> fs.create(file, false));
    expect(FileNotFoundException.class, () -> fs.open(new Path(dir, "none")).read());
    expect(ParentNotDirectoryException.class, () -> fs.mkdirs(new Path(file, "x/y")));
    expect(PathIsNotEmptyDirectoryException.class, () -> fs.delete(dir, false));
    expect(AccessControlException.class, () -> fs.mkdirs(new Path("/forbidden")));
  }
}

package io.forebay;

import io.forebay.proto.FileStatus;
import io.forebay.proto.FileType;
import java.time.Instant;

/** The status of a file or directory. It is immutable. */
public final class FileInfo {
  private final FileStatus status;
  private final String path;

  FileInfo(FileStatus status, String path) {
    this.status = status;
    this.path = path;
  }

  /** Returns the absolute path by which the file was found. */
  public String path() {
    return path;
  }

  public boolean isDirectory() {
    return status.getType() == FileType.FILE_TYPE_DIRECTORY;
  }

  /** Returns the length in bytes, which is 0 until a new file has been closed. */
  public long length() {
    return status.getLength();
  }

  public long blockSizeBytes() {
    return status.getBlockSize();
  }

  /** Returns the permission bits, including the setuid, setgid and sticky bits. */
  public int mode() {
    return status.getMode();
  }

  public String owner() {
    return status.getOwner();
  }

  public String group() {
    return status.getGroup();
  }

  public Instant modified() {
    return Instant.EPOCH.plusNanos(status.getModTime());
  }

  @Override
  public String toString() {
    return path;
  }
}

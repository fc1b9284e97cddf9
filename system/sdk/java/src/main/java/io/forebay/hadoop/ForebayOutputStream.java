package io.forebay.hadoop;

import io.forebay.FileOutput;
import java.io.IOException;
import java.io.OutputStream;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.Syncable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Adapts a {@link FileOutput} to Hadoop. Like S3A's stream, it declares neither hflush nor hsync, and
 * implements {@link Syncable} only so that Hadoop does not silently turn them into a flush.
 */
final class ForebayOutputStream extends OutputStream implements Syncable {
  /** The setting that makes hsync warn instead of fail. */
  static final String DOWNGRADE = "fs.forebay.downgrade.syncable.exceptions";

  private static final Logger LOG = LoggerFactory.getLogger(ForebayOutputStream.class);
  private static final String UNSUPPORTED =
      "Forebay does not support hflush or hsync: the data is neither visible nor durable until the file is closed";

  private final Path path;
  private final FileOutput out;
  private final boolean downgrade;
  private final AtomicBoolean warned; // shared by the streams of a file system

  ForebayOutputStream(Path path, FileOutput out, boolean downgrade, AtomicBoolean warned) {
    this.path = path;
    this.out = out;
    this.downgrade = downgrade;
    this.warned = warned;
  }

  @Override
  public void write(int value) throws IOException {
    Errors.run(path, () -> out.write(value));
  }

  @Override
  public void write(byte[] data, int offset, int length) throws IOException {
    Errors.run(path, () -> out.write(data, offset, length));
  }

  /** Only warns. It cannot fail, because Parquet calls it before every close. */
  @Override
  public void hflush() {
    if (!warned.getAndSet(true)) {
      LOG.warn("{}: {}. This is logged only once.", path, UNSUPPORTED);
    }
  }

  @Override
  public void hsync() {
    if (!downgrade) {
      throw new UnsupportedOperationException(path + ": " + UNSUPPORTED + ". Set " + DOWNGRADE + " to true to accept that.");
    }
    hflush();
  }

  @Override
  public void close() throws IOException {
    Errors.run(path, out::close);
  }
}

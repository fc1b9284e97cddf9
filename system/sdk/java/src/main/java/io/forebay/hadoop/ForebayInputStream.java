package io.forebay.hadoop;

import io.forebay.FileInput;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.ByteBufferPositionedReadable;
import org.apache.hadoop.fs.ByteBufferReadable;
import org.apache.hadoop.fs.CanUnbuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FSInputStream;
import org.apache.hadoop.fs.FileRange;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.StreamCapabilities;

/** Adapts a {@link FileInput} to Hadoop. */
final class ForebayInputStream extends FSInputStream
    implements ByteBufferReadable, ByteBufferPositionedReadable, CanUnbuffer, StreamCapabilities {
  private static final Set<String> CAPABILITIES = Set.of(READBYTEBUFFER, PREADBYTEBUFFER, UNBUFFER, VECTOREDIO);

  private final Path path;
  private final FileInput in;
  private final FileSystem.Statistics statistics;
  private final ExecutorService vectoredReads;

  ForebayInputStream(Path path, FileInput in, FileSystem.Statistics statistics, ExecutorService vectoredReads) {
    this.path = path;
    this.in = in;
    this.statistics = statistics;
    this.vectoredReads = vectoredReads;
  }

  @Override
  public void seek(long position) throws IOException {
    if (position > in.length()) {
      throw new EOFException(path + ": " + FSExceptionMessages.CANNOT_SEEK_PAST_EOF);
    }
    in.seek(position);
  }

  @Override
  public long getPos() {
    return in.position();
  }

  @Override
  public boolean seekToNewSource(long position) {
    return false; // Reads fail over to another worker automatically.
  }

  private int counted(Errors.Call<Integer> read) throws IOException {
    int bytes = Errors.get(path, read);
    statistics.incrementBytesRead(Math.max(bytes, 0));
    return bytes;
  }

  @Override
  public int read() throws IOException {
    byte[] one = new byte[1];
    return read(one, 0, 1) < 0 ? -1 : one[0] & 0xff;
  }

  @Override
  public int read(byte[] buffer, int offset, int length) throws IOException {
    return counted(() -> in.read(buffer, offset, length));
  }

  @Override
  public int read(ByteBuffer buffer) throws IOException {
    return counted(() -> in.read(buffer));
  }

  @Override
  public int read(long position, byte[] buffer, int offset, int length) throws IOException {
    validatePositionedReadArgs(position, buffer, offset, length);
    return read(position, ByteBuffer.wrap(buffer, offset, length));
  }

  @Override
  public int read(long position, ByteBuffer buffer) throws IOException {
    return counted(() -> in.read(position, buffer));
  }

  @Override
  public void readFully(long position, ByteBuffer buffer) throws IOException {
    read(position, buffer);
    if (buffer.hasRemaining()) {
      throw new EOFException(path + ": " + FSExceptionMessages.EOF_IN_READ_FULLY);
    }
  }

  /** Reads the ranges concurrently, and returns without waiting for them. */
  @Override
  public void readVectored(List<? extends FileRange> ranges, IntFunction<ByteBuffer> allocate) throws IOException {
    Objects.requireNonNull(allocate, "allocate");
    List<FileRange> sorted = new ArrayList<>(ranges);
    sorted.sort(Comparator.comparingLong(FileRange::getOffset));
    long end = 0;
    for (FileRange range : sorted) {
      if (range.getOffset() < 0 || range.getOffset() + range.getLength() > in.length()) {
        throw new EOFException(path + ": " + range + " is outside the file");
      } else if (range.getLength() < 0 || range.getOffset() < end) {
        throw new IllegalArgumentException(path + ": " + range + " has a negative length, or overlaps another");
      }
      end = range.getOffset() + range.getLength();
    }
    for (FileRange range : sorted) {
      ByteBuffer buffer = allocate.apply(range.getLength());
      CompletableFuture<ByteBuffer> data = new CompletableFuture<>();
      range.setData(data);
      statistics.incrementBytesRead(range.getLength()); // Spark looks at the counters of its own thread.
      vectoredReads.execute(() -> {
        try {
          Errors.get(path, () -> in.read(range.getOffset(), buffer.limit(range.getLength())));
          data.complete(buffer.flip());
        } catch (IOException | RuntimeException e) {
          data.completeExceptionally(e);
        }
      });
    }
  }

  @Override
  public long skip(long bytes) throws IOException {
    return in.skip(bytes);
  }

  @Override
  public int available() throws IOException {
    return in.available();
  }

  @Override
  public void unbuffer() {
    in.release();
  }

  @Override
  public boolean hasCapability(String capability) {
    return CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }

  @Override
  public void close() {
    in.close();
  }
}

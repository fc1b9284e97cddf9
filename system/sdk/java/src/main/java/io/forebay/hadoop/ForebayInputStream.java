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
  // Ranges are merged across gaps below MIN_SEEK_BYTES, into reads of up to MAX_MERGED_BYTES.
  private static final int MIN_SEEK_BYTES = 128 << 10;
  private static final int MAX_MERGED_BYTES = 2 << 20;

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

  @Override
  public int minSeekForVectorReads() {
    return MIN_SEEK_BYTES;
  }

  @Override
  public int maxReadSizeForVectorReads() {
    return MAX_MERGED_BYTES;
  }

  /** Merges ranges that are close together, reads them concurrently, and returns without waiting for them. */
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

    MergedRead read = new MergedRead();
    for (FileRange range : sorted) {
      if (!read.accepts(range)) {
        read.start();
        read = new MergedRead();
      }
      read.add(range, allocate.apply(range.getLength()));
    }
    read.start();
  }

  /** A range of a vectored read, with the buffer that receives it. */
  private static final class Target {
    final long offset;
    final ByteBuffer buffer;
    final CompletableFuture<ByteBuffer> data = new CompletableFuture<>();

    Target(FileRange range, ByteBuffer buffer) {
      offset = range.getOffset();
      this.buffer = buffer.clear().limit(range.getLength());
      range.setData(data);
    }
  }

  /**
   * One read that serves ascending ranges. Each gets a buffer of its own instead of a slice, so that
   * the caller can return it to its pool.
   */
  private final class MergedRead {
    private final List<Target> targets = new ArrayList<>();
    private long end;

    boolean accepts(FileRange range) {
      if (targets.isEmpty()) {
        return true;
      }
      long mergedBytes = range.getOffset() + range.getLength() - targets.get(0).offset;
      return range.getOffset() - end < MIN_SEEK_BYTES && mergedBytes <= MAX_MERGED_BYTES;
    }

    void add(FileRange range, ByteBuffer buffer) {
      targets.add(new Target(range, buffer));
      end = range.getOffset() + range.getLength();
      statistics.incrementBytesRead(range.getLength()); // Spark looks at the counters of its own thread.
    }

    void start() {
      if (targets.isEmpty()) {
        return;
      }

      statistics.incrementReadOps(1);
      vectoredReads.execute(() -> {
        try {
          Errors.run(path, this::fill);
          targets.forEach(target -> target.data.complete(target.buffer.flip()));
        } catch (IOException | RuntimeException | OutOfMemoryError e) {
          targets.forEach(target -> target.data.completeExceptionally(e));
        }
      });
    }

    private void fill() throws IOException {
      Target first = targets.get(0);
      if (targets.size() == 1) {
        in.read(first.offset, first.buffer);
        return;
      }

      byte[] merged = new byte[(int) (end - first.offset)];
      in.read(first.offset, ByteBuffer.wrap(merged));
      for (Target target : targets) {
        target.buffer.put(merged, (int) (target.offset - first.offset), target.buffer.remaining());
      }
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

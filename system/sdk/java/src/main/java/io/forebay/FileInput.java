package io.forebay;

import io.forebay.proto.BlockRoute;
import io.forebay.proto.DataGrpc;
import io.forebay.proto.FileRef;
import io.forebay.proto.FileStatus;
import io.forebay.proto.FileType;
import io.forebay.proto.PlacedWorker;
import io.forebay.proto.PrefetchRange;
import io.forebay.proto.PrefetchReason;
import io.forebay.proto.PrefetchRequest;
import io.forebay.proto.ReadRequest;
import io.forebay.proto.ReadResponse;
import io.forebay.proto.Result;
import io.forebay.proto.Route;
import io.grpc.StatusException;
import io.grpc.stub.BlockingClientCall;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.lang.ref.Cleaner;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.Iterator;
import java.util.Objects;
import java.util.concurrent.TimeUnit;

/**
 * Reads one version of a file. If that can no longer be read, the error has the kind STALE.
 * Positioned reads are safe for concurrent use, and the other methods are synchronized.
 */
public final class FileInput extends InputStream {
  // A sequential reader's requests grow between these sizes.
  private static final long FIRST_WINDOW_BYTES = 256 << 10;
  private static final long MAX_WINDOW_BYTES = 64 << 20;
  private static final long PAGE_BYTES = 1 << 20;

  final FileStatus status;
  private final ForebayClient client;
  private volatile Route route;
  private volatile boolean closed;
  private long position;
  private long windowBytes = FIRST_WINDOW_BYTES;
  private Range ahead; // the stream at position, or null
  private Cleaner.Cleanable reservation; // the memory of ahead, or null

  FileInput(ForebayClient client, Result opened) throws IOException {
    this.client = client;
    status = opened.getStatus();
    route = opened.getRoute();
    if (status.getType() != FileType.FILE_TYPE_FILE) {
      boolean directory = status.getType() == FileType.FILE_TYPE_DIRECTORY;
      throw ForebayException.of(directory ? "IS_DIRECTORY" : "INVALID_ARGUMENT", status.getPath(), "it is not a regular file");
    } else if (status.getUnreadable()) {
      throw ForebayException.of("PERMISSION_DENIED", status.getPath(), String.format(
          "you may not read it (mode %04o, owner %s:%s)", status.getMode(), status.getOwner(), status.getGroup()));
    } else if (!status.getCompleted()) {
      throw ForebayException.of("INCOMPLETE", status.getPath(), "it is still being written");
    }
  }

  FileRef ref() {
    return route.getFile();
  }

  public long length() {
    return status.getLength();
  }

  public synchronized long position() {
    return position;
  }

  /** Moves to an offset, which may be beyond the end. */
  public synchronized void seek(long offset) throws IOException {
    checkOpen(offset);
    if (offset != position && (ahead == null || !ahead.skip(offset - position))) {
      release();
    }
    position = offset;
  }

  /** Ends the readahead and frees its buffers. The file stays open. */
  public synchronized void release() {
    endRange();
    windowBytes = FIRST_WINDOW_BYTES;
  }

  /**
   * Begins the stream at position. Without memory for readahead, it ends with the last page that the
   * caller needs. A page is one message, so nothing then stays in direct memory after the read.
   */
  private void beginRange(int neededBytes) {
    long bytes = Math.min(Math.max(windowBytes, neededBytes), length() - position);
    reservation = ReadaheadBudget.tryReserve(this, bytes);
    if (reservation == null) {
      bytes = Math.min(bytes, neededBytes + Math.floorMod(-(position + neededBytes), PAGE_BYTES));
    }

    ahead = new Range(position, bytes);
    windowBytes = Math.min(4 * windowBytes, MAX_WINDOW_BYTES);
    ahead.prefetchBytes = windowBytes;
  }

  private void endRange() {
    if (ahead != null) {
      ahead.close();
      ahead = null;
    }
    if (reservation != null) {
      reservation.clean();
      reservation = null;
    }
  }

  private void checkOpen(long offset) throws IOException {
    if (closed) {
      throw new IOException(status.getPath() + ": Stream is closed!");
    } else if (offset < 0) {
      throw new EOFException(status.getPath() + ": the offset " + offset + " is negative");
    }
  }

  @Override
  public int read() throws IOException {
    byte[] one = new byte[1];
    return read(one, 0, 1) < 0 ? -1 : one[0] & 0xff;
  }

  @Override
  public int read(byte[] buffer, int offset, int length) throws IOException {
    Objects.checkFromIndexSize(offset, length, buffer.length);
    return read(ByteBuffer.wrap(buffer, offset, length));
  }

  /** Reads until the buffer is full or the file ends. Returns the byte count, or -1 at the end. */
  public synchronized int read(ByteBuffer to) throws IOException {
    checkOpen(0);
    int before = to.position();
    while (to.hasRemaining() && position < length()) {
      if (ahead == null) {
        beginRange(to.remaining());
      }
      position += ahead.read(to);
      if (position == ahead.end) {
        endRange();
      }
    }
    return to.position() == before && to.hasRemaining() ? -1 : to.position() - before;
  }

  /** Reads like {@link #read(ByteBuffer)}, but at an offset and without changing the position. */
  public int read(long offset, ByteBuffer to) throws IOException {
    checkOpen(offset);
    long at = offset;
    while (to.hasRemaining() && at < length()) {
      try (Range range = new Range(at, to.remaining())) {
        while (at < range.end) {
          at += range.read(to);
        }
      }
    }
    return at == offset && to.hasRemaining() ? -1 : (int) (at - offset);
  }

  @Override
  public synchronized long skip(long bytes) throws IOException {
    long skipped = Math.max(Math.min(bytes, length() - position), 0);
    seek(position + skipped);
    return skipped;
  }

  @Override
  public synchronized int available() throws IOException {
    checkOpen(0);
    return (int) Math.min(Math.max(length() - position, 0), Integer.MAX_VALUE);
  }

  @Override
  public void close() {
    closed = true;
    release();
  }

  /** Returns the workers of a block. With renew, it asks the leader for them and for a new token. */
  private BlockRoute routeOf(int index, boolean renew) throws IOException {
    Route known = route;
    int i = known.getBlocksCount() == 0 ? -1 : index - known.getBlocks(0).getIndex();
    if (renew || i < 0 || i >= known.getBlocksCount() || known.getBlocks(i).getWorkersCount() == 0) {
      route = known = client.route(known.getFile(), index, ForebayClient.ROUTE_BLOCKS);
      i = 0;
    }
    return known.getBlocks(i);
  }

  /** Streams a range within one block. After a failure, it continues at another worker. */
  private final class Range implements Closeable {
    final long end;
    /** How much to have workers fetch from the under store beyond the next byte, after a miss. */
    long prefetchBytes;

    private final Transport transport = client.masters.transport;
    private final int block;
    private long next; // the offset of the first byte that has not been received
    private ByteBuffer chunk = ByteBuffer.allocate(0);
    private Iterator<PlacedWorker> workers = Collections.emptyIterator();
    private String routed; // the worker of the route that is being tried, or null
    private String address; // of call: routed, or a relay
    private ReadRequest request; // of call
    private int detours; // referrals and failed relays
    private BlockingClientCall<?, ReadResponse> call;
    private Cleaner.Cleanable cleanup; // of call

    Range(long offset, long maxBytes) {
      block = (int) (offset / status.getBlockSize());
      next = offset;
      end = Math.min(Math.min(offset + maxBytes, length()), (block + 1L) * status.getBlockSize());
    }

    /** Skips bytes if that stays within the chunk that has been received. */
    boolean skip(long bytes) {
      boolean within = bytes < chunk.remaining() && bytes >= -chunk.position();
      chunk.position(chunk.position() + (within ? (int) bytes : 0));
      return within;
    }

    /** Copies at least one byte, and returns their number. */
    int read(ByteBuffer to) throws IOException {
      if (!chunk.hasRemaining()) {
        receiveWithFailover();
      }
      int bytes = Math.min(chunk.remaining(), to.remaining());
      to.put(chunk.slice().limit(bytes));
      chunk.position(chunk.position() + bytes);
      return bytes;
    }

    private void receiveWithFailover() throws IOException {
      Retry retry = new Retry(client.masters.timeout);
      for (IOException failure = null; !chunk.hasRemaining(); ) {
        if (routed == null && !workers.hasNext()) {
          if (failure != null) {
            retry.await(failure);
          }
          workers = transport.order(routeOf(block, failure != null).getWorkersList()).iterator();
        }
        try {
          receive();
        } catch (IOException e) {
          close();
          if (request.getRelayed() && !Thread.currentThread().isInterrupted()) {
            client.relays.fail(address);
            detours++;
            continue;
          }
          routed = null;
          if (ForebayException.is(e, "STALE")) { // Sync with the under store, so that the next open succeeds.
            client.lookup(status.getPath(), 0, true);
          }
          if (!ForebayException.failsOver(e) && (ref().getPersisted() || !ForebayException.is(e, "NOT_FOUND", "DATA_LOST"))) {
            throw e;
          }
          failure = e;
        }
      }
    }

    /** Calls the block's relay if there is one, and otherwise a worker of the route. */
    private void begin() throws IOException {
      if (routed == null) {
        routed = workers.next().getAddress();
      }
      boolean mayBroadcast = ref().getPersisted() && status.getReplicationMax() == 0 && detours < Relays.MAX_DETOURS;
      String relay = mayBroadcast ? client.relays.find(ref(), block) : null;
      ReadRequest.Builder builder = ReadRequest.newBuilder().setFile(ref()).setOffset(next).setLength(end - next);
      if (relay != null) {
        builder.setRelayed(true);
      } else if (mayBroadcast) {
        builder.setReader(client.relays.describe());
      }

      request = builder.build();
      address = relay == null ? routed : relay;
      call = transport.worker(address).read(request);
      cleanup = transport.track(this, call);
    }

    /** Receives a chunk, or a referral that ends the call. */
    private void receive() throws IOException {
      try {
        if (call == null) {
          begin();
        }
        ReadResponse response = call.read();
        if (response == null || response.getOffset() != next || response.getData().size() > end - next
            || FileOutput.checksum(response.getData()) != response.getCrc32C()) {
          throw ForebayException.of("CORRUPTED", status.getPath(), address + " sent a damaged chunk at offset " + next);
        }
        if (request.hasReader() && response.hasRelay()) {
          client.relays.accept(ref(), block, response.getRelay());
          if (response.getData().isEmpty()) {
            detours++;
            finish();
            return;
          }
        }
        chunk = response.getData().asReadOnlyByteBuffer().slice();
        next += chunk.remaining();
        if (!response.getCached() && prefetchBytes > 0) {
          prefetch(next, Math.min(end + prefetchBytes, length()));
          prefetchBytes = 0;
        }
      } catch (StatusException | InterruptedException e) {
        throw transport.failed(e, address);
      }
      if (next == end) {
        finish();
      }
    }

    /** Receives the end of the stream, which is cheaper than canceling it. */
    private void finish() {
      try {
        if (call.read() == null) {
          transport.finished(call);
        }
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
      } catch (StatusException e) {
        // All data has arrived.
      }
      close();
    }

    /** Has the workers fetch a range in parallel. This is only a hint, so nothing waits for it. */
    private void prefetch(long from, long to) throws IOException {
      Route known = route;
      for (BlockRoute one : known.getBlocksList()) {
        long start = Math.max(from, one.getIndex() * status.getBlockSize());
        long stop = Math.min(to, (one.getIndex() + 1L) * status.getBlockSize());
        if (start < stop && one.getWorkersCount() > 0) {
          String worker = transport.order(one.getWorkersList()).get(0).getAddress();
          DataGrpc.newFutureStub(transport.channel(worker, "worker")).withDeadlineAfter(1, TimeUnit.MINUTES).prefetch(
              PrefetchRequest.newBuilder().setReason(PrefetchReason.PREFETCH_READAHEAD)
                  .addRanges(PrefetchRange.newBuilder().setFile(known.getFile()).setOffset(start).setLength(stop - start)).build());
        }
      }
    }

    @Override
    public void close() {
      if (call != null) {
        cleanup.clean();
      }
      call = null;
    }
  }
}

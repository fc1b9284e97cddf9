package io.forebay;

import com.google.protobuf.ByteString;
import com.google.protobuf.UnsafeByteOperations;
import io.forebay.proto.AbandonFile;
import io.forebay.proto.BlockLocations;
import io.forebay.proto.CompleteFile;
import io.forebay.proto.CreateFile;
import io.forebay.proto.FileRef;
import io.forebay.proto.FileStatus;
import io.forebay.proto.Operation;
import io.forebay.proto.PlacedWorker;
import io.forebay.proto.PreparedWrite;
import io.forebay.proto.Result;
import io.forebay.proto.Route;
import io.forebay.proto.RouteWrite;
import io.forebay.proto.SourceRange;
import io.forebay.proto.WriteHeader;
import io.forebay.proto.WriteRequest;
import io.forebay.proto.WriteResponse;
import io.grpc.StatusException;
import io.grpc.stub.BlockingClientCall;
import java.io.IOException;
import java.io.OutputStream;
import java.lang.ref.Cleaner;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Objects;
import java.util.Set;
import java.util.zip.CRC32C;

/**
 * Writes one version of a file. The file changes only when {@link #close} succeeds, and then
 * atomically, so {@code flush} guarantees nothing. After an error, the write is discarded.
 *
 * <p>The data is sent in segments: the whole file for a write-through, and otherwise one block at a
 * time. The current segment is also kept in memory or in a temporary file, so a worker can fail at
 * any time.
 */
public final class FileOutput extends OutputStream {
  private static final int PAGE_BYTES = 1 << 20;
  private static final int PREPARE_ATTEMPTS = 3;

  private final ForebayClient client;
  private final Masters masters;
  private final FileStatus status;
  private final io.forebay.proto.WriteType type;
  private final CompleteFile.Builder complete = CompleteFile.newBuilder();
  private FileRef source; // the persisted file that precedes the segment, or null

  private byte[] page = new byte[0];
  private int filled;
  private long segmentStart;
  private long sent; // the offset of page
  private Spool segment = new Spool();
  private Upload upload; // has all of the segment; null if there is none
  private final Set<String> holders = new HashSet<>(); // the addresses that have committed the segment
  private int replicas = 1;
  private boolean closed;
  private IOException failure;

  FileOutput(ForebayClient client, CreateFile.Builder request, FileInput base) throws IOException {
    this.client = client;
    masters = client.masters;
    Options.WriteType chosen = client.options.writeType;
    if (base != null && base.ref().getPersisted() && base.length() > 0 && chosen != Options.WriteType.MUST_CACHE) {
      chosen = Options.WriteType.THROUGH; // The under store copies the old content.
      source = base.ref();
      segmentStart = sent = base.length();
    }
    type = io.forebay.proto.WriteType.valueOf("WRITE_TYPE_" + chosen);
    request.setWriteType(type).setBlockSize(client.options.blockSizeBytes).setReplicationDurable(client.options.replicas);
    status = masters.mutate(Operation.newBuilder().setCreateFile(request)).getStatus();
    complete.setInode(status.getId()).setVersion(status.getVersion()).setPath(status.getPath()).setWriteType(type)
        .setConditional(base != null);
    client.writes.add(this);
    if (base != null && source == null) {
      guard(() -> base.transferTo(this));
    }
  }

  static int checksum(ByteString data) {
    CRC32C crc = new CRC32C();
    crc.update(data.asReadOnlyByteBuffer());
    return (int) crc.getValue();
  }

  private boolean writesThrough() {
    return type == io.forebay.proto.WriteType.WRITE_TYPE_THROUGH || type == io.forebay.proto.WriteType.WRITE_TYPE_CACHE_THROUGH;
  }

  /** Returns the length that the file would have if it were closed now. */
  public synchronized long length() {
    return sent + filled;
  }

  String path() {
    return status.getPath();
  }

  private interface Step {
    void run() throws IOException;
  }

  /** Runs a step of the write, and discards the write if that fails. */
  private void guard(Step step) throws IOException {
    if (closed) {
      throw failure != null ? new IOException("an earlier write failed: " + failure.getMessage(), failure)
          : new IOException(status.getPath() + ": Stream is closed!");
    }
    try {
      step.run();
    } catch (IOException e) {
      fail(e);
      throw e;
    }
  }

  /** Discards the write, and makes later calls throw. */
  synchronized void fail(IOException cause) {
    if (!closed) {
      failure = cause;
      abort();
    }
  }

  @Override
  public synchronized void write(int value) throws IOException {
    if (!closed && filled + 1 < page.length) {
      page[filled++] = (byte) value;
    } else {
      write(new byte[] {(byte) value});
    }
  }

  @Override
  public synchronized void write(byte[] data, int offset, int length) throws IOException {
    Objects.checkFromIndexSize(offset, length, data.length);
    guard(() -> {
      for (int done = 0; done < length; ) {
        long blockBytes = status.getBlockSize();
        int limit = (int) Math.min(PAGE_BYTES - sent % PAGE_BYTES, blockBytes - sent % blockBytes);
        int bytes = Math.min(length - done, limit - filled);
        if (filled + bytes > page.length) { // The page of a small file stays small.
          page = Arrays.copyOf(page, sent > segmentStart ? limit : Math.min(2 * (filled + bytes), limit));
        }
        System.arraycopy(data, offset + done, page, filled, bytes);
        done += bytes;
        filled += bytes;
        if (filled == limit) {
          sendPage();
          if (!writesThrough() && sent % blockBytes == 0) {
            commitSegment();
          }
        }
      }
    });
  }

  private void sendPage() throws IOException {
    ByteString chunk = UnsafeByteOperations.unsafeWrap(page, 0, filled);
    sent += filled;
    page = new byte[0];
    filled = 0;
    segment.add(chunk);
    withFailover(fresh -> {
      if (!fresh) {
        upload.send(chunk);
      }
    });
  }

  private void commitSegment() throws IOException {
    while (holders.size() < replicas) {
      withFailover(fresh -> upload.commit());
      holders.add(upload.worker.getAddress());
      upload = null;
    }
    holders.clear();
    segment.close();
    segment = new Spool();
    segmentStart = sent;
  }

  /** Has a worker prepare the file, and the leader commit it. The worker can lose it in between. */
  private void completeThrough() throws IOException {
    for (int attempt = 1; ; attempt++) {
      withFailover(fresh -> upload.commit());
      upload = null;
      try {
        masters.mutate(Operation.newBuilder().setCompleteFile(complete));
        segment.close();
        return;
      } catch (IOException e) {
        if (!ForebayException.is(e, "DATA_LOST") || attempt == PREPARE_ATTEMPTS) {
          throw e;
        }
        complete.clearBlocks();
      }
    }
  }

  private interface Attempt {
    /** The upload is fresh if it has just been sent the whole segment. */
    void run(boolean fresh) throws IOException;
  }

  /** Runs an attempt on the upload, which it starts or replaces as necessary. */
  private void withFailover(Attempt attempt) throws IOException {
    Retry retry = new Retry(masters.timeout);
    Set<String> tried = new HashSet<>(holders);
    for (IOException last = null; ; ) {
      boolean fresh = upload == null;
      if (fresh && (upload = nextUpload(tried)) == null) {
        if (last != null && ForebayException.is(last, "NO_SPACE")) {
          throw last;
        }
        retry.await(last != null ? last : ForebayException.of("UNAVAILABLE", status.getPath(), "the write needs " + replicas + " live workers"));
        tried = new HashSet<>(holders);
        continue;
      }
      try {
        if (fresh) {
          upload.start();
        }
        attempt.run(fresh);
        return;
      } catch (IOException e) {
        if (!ForebayException.failsOver(e) && !ForebayException.is(e, "NO_SPACE")) {
          throw e;
        }
        last = e;
        tried.add(upload.worker.getAddress());
        upload.cancel();
        upload = null;
      }
    }
  }

  /** Returns an upload to the best worker that has not been tried, or null. */
  private Upload nextUpload(Set<String> tried) throws IOException {
    Result result = masters.read(Operation.newBuilder().setRouteWrite(RouteWrite.newBuilder()
        .setInode(status.getId()).setVersion(status.getVersion()).setWriteType(type).setEdit(complete.getConditional())
        .setBlock(writesThrough() ? 0 : (int) (segmentStart / status.getBlockSize()))));
    Route route = result.getRoute();
    complete.setPath(result.getStatus().getPath());
    if (type == io.forebay.proto.WriteType.WRITE_TYPE_ASYNC_THROUGH) {
      replicas = Math.max(route.getReplicas(), client.options.replicas);
    }
    if (source != null) {
      source = client.route(source, 0, 0).getFile();
    }
    for (PlacedWorker worker : masters.transport.order(route.getBlocks(0).getWorkersList())) {
      if (!tried.contains(worker.getAddress())) {
        return new Upload(worker, route.getHeader());
      }
    }
    return null;
  }

  /** Stores the rest of the data, and publishes the file. A second call does nothing. */
  @Override
  public synchronized void close() throws IOException {
    if (closed && failure == null) {
      return;
    }
    guard(() -> {
      if (filled > 0) {
        sendPage();
      }
      complete.setLength(sent);
      if (writesThrough()) {
        completeThrough();
      } else {
        if (sent > segmentStart) {
          commitSegment();
        }
        masters.mutate(Operation.newBuilder().setCompleteFile(complete));
      }
      closed = true;
      client.writes.remove(this);
    });
  }

  /** Discards the write, and leaves the file as it was. It does nothing after close. */
  public synchronized void abort() {
    if (closed) {
      return;
    }
    closed = true;
    client.writes.remove(this);
    if (upload != null) {
      upload.cancel();
    }
    boolean interrupted = Thread.interrupted(); // An interrupted task must still release its file.
    try {
      segment.close();
      masters.mutate(Operation.newBuilder().setAbandonFile(AbandonFile.newBuilder().setInode(status.getId()).setVersion(status.getVersion())));
    } catch (IOException e) {
      // The write ends with the client's session.
    } finally {
      if (interrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  /** Sends the segment to one worker. */
  private final class Upload {
    final PlacedWorker worker;
    private final WriteHeader header;
    private BlockingClientCall<WriteRequest, WriteResponse> call;
    private Cleaner.Cleanable cleanup; // of call
    private long offset = segmentStart;

    Upload(PlacedWorker worker, WriteHeader header) {
      this.worker = worker;
      this.header = header;
    }

    void start() throws IOException {
      call = masters.transport.worker(worker.getAddress()).write();
      cleanup = masters.transport.track(this, call);
      send(WriteRequest.newBuilder().setHeader(header));
      if (source != null) {
        send(WriteRequest.newBuilder().setSource(SourceRange.newBuilder().setFile(source).setLength(source.getLength())));
      }
      segment.replay(this::send);
    }

    void send(ByteString chunk) throws IOException {
      send(WriteRequest.newBuilder().setOffset(offset).setData(chunk).setCrc32C(checksum(chunk))
          .setCache(type != io.forebay.proto.WriteType.WRITE_TYPE_THROUGH));
      offset += chunk.size();
    }

    private void send(WriteRequest.Builder request) throws IOException {
      try {
        if (!call.write(request.build()) && !request.getLast()) {
          throw ForebayException.of("UNKNOWN", status.getPath(), worker.getAddress() + " responded before the last chunk");
        }
      } catch (StatusException | InterruptedException e) {
        throw masters.transport.failed(e, worker.getAddress());
      }
    }

    void commit() throws IOException {
      send(WriteRequest.newBuilder().setLast(true));
      WriteResponse response;
      try {
        call.halfClose();
        response = call.read();
        if (call.read() == null) {
          masters.transport.finished(call);
        }
        cleanup.clean();
      } catch (StatusException | InterruptedException e) {
        throw masters.transport.failed(e, worker.getAddress());
      }
      if (header.getToUfs()) {
        complete.setPrepared(PreparedWrite.newBuilder().setWorker(worker.getId()).setId(response.getPrepared()));
      }
      for (int index : response.getBlocksList()) {
        complete.addBlocks(BlockLocations.newBuilder().setIndex(index).addWorkers(worker.getId()));
      }
    }

    void cancel() {
      if (call != null) {
        cleanup.clean();
      }
    }
  }
}

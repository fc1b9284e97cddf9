package io.forebay;

import com.google.protobuf.ByteString;
import com.google.protobuf.UnsafeByteOperations;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;

/** Keeps chunks so that they can be sent again: the first ones in memory, the rest in a file. */
final class Spool implements Closeable {
  private static final long MEMORY_BYTES = 16 << 20;

  /** Receives a chunk. */
  interface Sink {
    void accept(ByteString chunk) throws IOException;
  }

  private final List<ByteString> inMemory = new ArrayList<>();
  private final List<Integer> fileChunkBytes = new ArrayList<>();
  private FileChannel file;
  private long bytes;

  void add(ByteString chunk) throws IOException {
    bytes += chunk.size();
    if (bytes <= MEMORY_BYTES) {
      inMemory.add(chunk);
      return;
    }
    if (file == null) {
      file = FileChannel.open(Files.createTempFile("forebay-", null),
          StandardOpenOption.READ, StandardOpenOption.WRITE, StandardOpenOption.DELETE_ON_CLOSE);
    }
    for (ByteBuffer rest = chunk.asReadOnlyByteBuffer(); rest.hasRemaining(); ) {
      file.write(rest);
    }
    fileChunkBytes.add(chunk.size());
  }

  void replay(Sink sink) throws IOException {
    for (ByteString chunk : inMemory) {
      sink.accept(chunk);
    }
    long offset = 0;
    for (int size : fileChunkBytes) {
      ByteBuffer chunk = ByteBuffer.allocate(size);
      while (chunk.hasRemaining()) {
        if (file.read(chunk, offset + chunk.position()) < 0) {
          throw new EOFException("the temporary file of a write has been truncated");
        }
      }
      offset += size;
      sink.accept(UnsafeByteOperations.unsafeWrap(chunk.array()));
    }
  }

  @Override
  public void close() throws IOException {
    inMemory.clear();
    if (file != null) {
      file.close();
    }
  }
}

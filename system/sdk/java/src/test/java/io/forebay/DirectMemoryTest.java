package io.forebay;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.management.BufferPoolMXBean;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Checks that calls which end early free their direct buffers, and that open streams share a limit. */
public class DirectMemoryTest {
  private static final int MIB = 1 << 20;
  private static final int ROUNDS = 40;

  private final String path = "/" + UUID.randomUUID();
  private ForebayClient client;

  private interface Step {
    void run() throws IOException;
  }

  @BeforeEach
  public void createFile() throws IOException {
    client = new ForebayClient(new Options());
    try (FileOutput out = client.create(path, 0644)) {
      out.write(new byte[6 * MIB]);
    }
  }

  @AfterEach
  public void closeClient() throws IOException {
    client.close();
  }

  private static long directBytes() {
    long ofNetty = io.grpc.netty.shaded.io.netty.util.internal.PlatformDependent.usedDirectMemory();
    long ofJdk = ManagementFactory.getPlatformMXBeans(BufferPoolMXBean.class).stream()
        .mapToLong(BufferPoolMXBean::getMemoryUsed).sum();
    return Math.max(ofNetty, ofJdk); // Depending on the JDK, either or both count the buffers.
  }

  private static void assertNoLeak(Step step) throws IOException {
    step.run(); // Fill the pools.
    long before = directBytes();
    for (int i = 0; i < ROUNDS; i++) {
      step.run();
    }

    long grown = directBytes() - before;
    assertTrue(grown < ROUNDS * MIB / 2, "direct memory has grown by " + grown / MIB + " MiB");
  }

  /** Returns a stream that has received data beyond its position. */
  private FileInput openWithReadahead() throws IOException {
    FileInput in = client.open(path);
    in.readNBytes(3 * MIB / 2);
    in.read(0, ByteBuffer.allocate(2 * MIB)); // The readahead arrives meanwhile.
    return in;
  }

  @Test
  public void close() throws IOException {
    assertNoLeak(() -> openWithReadahead().close());
  }

  @Test
  public void seek() throws IOException {
    assertNoLeak(() -> openWithReadahead().seek(0));
  }

  @Test
  public void interrupt() throws IOException {
    assertNoLeak(() -> {
      try (FileInput in = openWithReadahead()) {
        Thread.currentThread().interrupt();
        assertThrows(IOException.class, () -> in.read(0, ByteBuffer.allocate(4 * MIB)));
        assertThrows(IOException.class, in::readAllBytes);
      }
      assertTrue(Thread.interrupted(), "the interrupt was lost");
    });
  }

  @Test
  public void forget() throws IOException {
    assertNoLeak(() -> {
      openWithReadahead();
      System.gc();
    });
  }

  /** Without a limit, the readahead of these streams would exceed the JVM's direct memory. */
  @Test
  public void manyOpenStreams() throws IOException {
    byte[] data = new byte[6 * MIB];
    new Random(1).nextBytes(data);
    try (FileOutput out = client.create(path, 0644, ForebayClient.CreateFlag.OVERWRITE)) {
      out.write(data);
    }

    List<FileInput> streams = new ArrayList<>();
    long before = directBytes();
    for (int i = 0; i < 80; i++) {
      streams.add(openWithReadahead());
    }
    long grown = directBytes() - before;
    assertTrue(grown < 128 * MIB, "direct memory has grown by " + grown / MIB + " MiB");

    byte[] rest = Arrays.copyOfRange(data, 3 * MIB / 2, data.length);
    assertArrayEquals(rest, streams.getLast().readAllBytes());
    streams.forEach(FileInput::close);
  }

  @Test
  public void abortWrite() throws IOException {
    assertNoLeak(() -> {
      FileOutput out = client.create(path + ".aborted", 0644);
      out.write(new byte[2 * MIB]);
      out.abort();
    });
  }
}

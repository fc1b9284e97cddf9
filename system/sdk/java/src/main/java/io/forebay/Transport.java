package io.forebay;

import com.google.protobuf.ByteString;
import io.forebay.proto.Cluster;
import io.forebay.proto.DataGrpc;
import io.forebay.proto.PlacedWorker;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.ClientInterceptors;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.StatusException;
import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.channel.ChannelOption;
import io.grpc.stub.BlockingClientCall;
import io.grpc.stub.MetadataUtils;
import java.io.ByteArrayInputStream;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.lang.ref.Cleaner;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Keeps one connection to each server. It is safe for concurrent use. */
final class Transport implements Closeable {
  private static final int MAX_TOKEN_BYTES = 1 << 20;
  static {
    // The jar has no native libraries, and Java prints a warning if Netty looks for them. Shading
    // renames these properties, so they do not affect a program's own Netty.
    System.setProperty("io.grpc.netty.shaded.io.netty.transport.noNative", "true");
    System.setProperty("io.grpc.netty.shaded.io.netty.handler.ssl.noOpenSsl", "true");
  }

  private static final int MAX_MESSAGE_BYTES = 16 << 20;
  private static final int WINDOW_BYTES = 8 << 20;
  private static final int CONNECT_MILLIS = 10_000;
  /** How long a worker that has failed is tried last. */
  private static final long AVOID_NANOS = TimeUnit.SECONDS.toNanos(10);
  /** Limits the wait for a canceled call to end, which does not depend on the server. */
  private static final long DRAIN_NANOS = TimeUnit.SECONDS.toNanos(5);
  static final Cleaner CLEANER = Cleaner.create();

  private final Options options;
  private final Map<String, ManagedChannel> channels = new HashMap<>();
  private final Map<String, Long> failedAt = new ConcurrentHashMap<>();
  private final Set<BlockingClientCall<?, ?>> calls = ConcurrentHashMap.newKeySet();
  /** The contents of ca.crt, tls.crt and tls.key, and the token. */
  private byte[][] credentials;
  private long replacedAt = System.nanoTime() - AVOID_NANOS;
  private boolean closed;
  /** The identity of the cluster that has responded. All later calls send it. */
  volatile Cluster cluster;

  Transport(Options options) throws IOException {
    this.options = options;
    credentials = readCredentials();
  }

  private byte[][] readCredentials() throws IOException {
    byte[][] all = new byte[4][0];
    String[] names = {"ca.crt", "tls.crt", "tls.key"};
    for (int i = 0; i < names.length && !options.certs.isEmpty(); i++) {
      Path file = Path.of(options.certs, names[i]);
      all[i] = i == 0 || Files.exists(file) ? Files.readAllBytes(file) : all[i];
    }
    String token = options.tokenFile.isEmpty() ? options.token : readToken(Path.of(options.tokenFile));
    all[3] = ByteString.copyFromUtf8(token.strip()).toByteArray();
    return all;
  }

  private static String readToken(Path file) throws IOException {
    try (InputStream in = Files.newInputStream(file)) {
      String token = new String(in.readNBytes(MAX_TOKEN_BYTES), StandardCharsets.UTF_8).replace("\uFEFF", "").strip();
      if (in.read() >= 0 || !token.matches("[!-~]*")) {
        throw new IOException(file + ": want a small file in UTF-8, with one line that is a token");
      }
      return token;
    }
  }

  DataGrpc.DataBlockingV2Stub worker(String address) throws IOException {
    return DataGrpc.newBlockingV2Stub(channel(address, "worker"));
  }

  /**
   * Returns the action that ends a streaming call and frees its buffers. The owner must run it,
   * however the call ends. Otherwise it runs once the owner is unreachable.
   */
  Cleaner.Cleanable track(Object owner, BlockingClientCall<?, ?> call) {
    calls.add(call);
    return CLEANER.register(owner, () -> {
      cancel(call);
      drain(call);
    });
  }

  /** Cancels a tracked call, unless it has finished or was canceled before. */
  private void cancel(BlockingClientCall<?, ?> call) {
    if (calls.remove(call)) {
      call.cancel("the client has ended the call", null);
    }
  }

  /**
   * Reads a canceled call to its end, even if the thread is interrupted. gRPC frees the direct
   * buffers of received messages in callbacks, which a blocking call runs only while it is read.
   */
  private static void drain(BlockingClientCall<?, ?> call) {
    long deadline = System.nanoTime() + DRAIN_NANOS;
    boolean interrupted = false;
    boolean ended = false;
    while (!ended) {
      try {
        ended = call.read(deadline - System.nanoTime(), TimeUnit.NANOSECONDS) == null;
      } catch (InterruptedException e) {
        interrupted = true;
      } catch (StatusException | TimeoutException e) {
        ended = true;
      }
    }

    if (interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  /** Records that a tracked call has been read to its end, so that it needs no cancellation. */
  void finished(BlockingClientCall<?, ?> call) {
    calls.remove(call);
  }

  synchronized Channel channel(String address, String role) throws IOException {
    if (closed) {
      throw new IOException("the client is closed");
    }
    ManagedChannel channel = channels.get(role + " " + address);
    if (channel == null) {
      channel = connect(address, role);
      channels.put(role + " " + address, channel);
    }
    Metadata headers = new Metadata();
    if (credentials[3].length > 0) {
      headers.put(header("authorization"), "Bearer " + ByteString.copyFrom(credentials[3]).toStringUtf8());
    }
    Cluster known = cluster;
    if (known != null) {
      headers.put(header("forebay-cluster"), String.format("%x/%x", known.getId(), known.getGeneration()));
    }
    return ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers));
  }

  private static Metadata.Key<String> header(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  private ManagedChannel connect(String address, String role) throws IOException {
    try {
      ChannelCredentials security = InsecureChannelCredentials.create();
      if (!options.certs.isEmpty()) {
        TlsChannelCredentials.Builder tls = TlsChannelCredentials.newBuilder()
            .trustManager(new ServerVerifier(credentials[0], credentials[1], options.cluster, role));
        if (credentials[1].length > 0) {
          tls.keyManager(new ByteArrayInputStream(credentials[1]), new ByteArrayInputStream(credentials[2]));
        }
        security = tls.build();
      } else if (credentials[3].length > 0 && !address.matches("(localhost|127\\.[\\d.]+|\\[::1]):\\d+")) {
        throw new GeneralSecurityException("a token is never sent unencrypted: give the certificates");
      }
      int colon = address.lastIndexOf(':');
      // Pings detect a server that has stopped responding within 15 seconds, as in the Go client.
      return NettyChannelBuilder.forAddress(address.substring(0, colon), Integer.parseInt(address.substring(colon + 1)), security)
          .proxyDetector(server -> null) // A proxy such as https.proxyHost is meant for the Internet.
          .withOption(ChannelOption.CONNECT_TIMEOUT_MILLIS, CONNECT_MILLIS)
          .keepAliveTime(10, TimeUnit.SECONDS)
          .keepAliveTimeout(5, TimeUnit.SECONDS)
          .flowControlWindow(WINDOW_BYTES)
          .maxInboundMessageSize(MAX_MESSAGE_BYTES)
          .disableRetry()
          .disableServiceConfigLookUp()
          .build();
    } catch (GeneralSecurityException | IllegalArgumentException | IndexOutOfBoundsException e) {
      throw ForebayException.of("INVALID_ARGUMENT", "", "connect to " + address + " (as host:port): " + e.getMessage());
    }
  }

  /**
   * Converts the failure of a call. If the credentials have been replaced, it switches to them and
   * makes the error transient.
   */
  synchronized IOException failed(Exception cause, String address) throws IOException {
    IOException e = ForebayException.ofCall(cause, address);
    if (ForebayException.is(e, "UNAVAILABLE")) {
      failedAt.put(address, System.nanoTime());
      for (String role : List.of("master", "worker")) {
        ManagedChannel channel = channels.get(role + " " + address);
        if (channel != null) {
          channel.resetConnectBackoff(); // The caller paces its attempts.
        }
      }
    } else if (!ForebayException.is(e, "UNAUTHENTICATED")) {
      return e;
    }
    byte[][] current = readCredentials();
    if (!Arrays.deepEquals(current, credentials)) {
      credentials = current;
      replacedAt = System.nanoTime();
      channels.values().forEach(ManagedChannel::shutdown); // Calls in progress continue.
      channels.clear();
    }
    boolean replaced = System.nanoTime() - replacedAt < AVOID_NANOS;
    return replaced ? ForebayException.of("UNAVAILABLE", "", e.getMessage()) : e;
  }

  /** Returns workers in their order, except that those that have failed recently come last. */
  List<PlacedWorker> order(List<PlacedWorker> workers) {
    List<PlacedWorker> healthy = new ArrayList<>();
    List<PlacedWorker> failed = new ArrayList<>();
    for (PlacedWorker worker : workers) {
      Long at = failedAt.get(worker.getAddress());
      (at != null && System.nanoTime() - at < AVOID_NANOS ? failed : healthy).add(worker);
    }
    healthy.addAll(failed);
    return healthy;
  }

  @Override
  public synchronized void close() {
    closed = true;
    calls.forEach(this::cancel); // A shutdown misses calls whose responses have arrived but are unread.
    channels.values().forEach(ManagedChannel::shutdownNow);
  }
}

package io.forebay;

import io.forebay.proto.FileRef;
import io.forebay.proto.Reader;
import io.forebay.proto.Relay;
import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * Remembers the relays to which workers have referred a client, for data that many clients want. It
 * is safe for concurrent use.
 */
final class Relays {
  /** After three referrals and three failed relays, a read stays with the workers of its route. */
  static final int MAX_DETOURS = 6;

  /** How long a referral, or the failure of a relay, is remembered. */
  private static final long LIFETIME_NANOS = TimeUnit.SECONDS.toNanos(30);
  private static final int MAX_REFERRALS = 4096;
  private static final int MAX_FAILED = 8;
  private static final int WHOLE_FILE = -1;
  private static final long PROCESS_ID = new SecureRandom().nextLong() | 1;

  private final Reader reader;
  private final Map<List<Long>, Referral> referrals = new LinkedHashMap<>();
  private final Map<String, Long> failedAt = new LinkedHashMap<>();

  private static final class Referral {
    final String address;
    final long at = System.nanoTime();

    Referral(String address) {
      this.address = address;
    }
  }

  Relays(Options options) {
    String machine = options.machine.isEmpty() ? defaultMachine() : options.machine;
    reader = Reader.newBuilder().setId(PROCESS_ID).setMachine(machine).setZone(options.zone).build();
  }

  /** Identifies the running kernel and the network namespace, as Go's package host does. */
  private static String defaultMachine() {
    try {
      String boot = Files.readAllLines(Path.of("/proc/sys/kernel/random/boot_id")).get(0);
      String identity = boot + Files.readSymbolicLink(Path.of("/proc/self/ns/net"));
      byte[] sum = MessageDigest.getInstance("SHA-256").digest(identity.getBytes(StandardCharsets.UTF_8));
      return String.format("%016x", ByteBuffer.wrap(sum).getLong());
    } catch (IOException | NoSuchAlgorithmException | IndexOutOfBoundsException e) {
      return hostName();
    }
  }

  private static String hostName() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException e) {
      return "";
    }
  }

  /** Returns the description of this client for a request. */
  synchronized Reader describe() {
    failedAt.values().removeIf(Relays::expired);
    return reader.toBuilder().addAllFailedRelays(failedAt.keySet()).build();
  }

  /** Records the relay that a worker has named for a block. */
  synchronized void accept(FileRef file, int block, Relay relay) {
    put(referrals, key(file, relay.getLocal() ? WHOLE_FILE : block), new Referral(relay.getAddress()), MAX_REFERRALS);
  }

  /** Returns the address of the relay for a block, or null. */
  synchronized String find(FileRef file, int block) {
    failedAt.values().removeIf(Relays::expired);
    for (int index : new int[] {WHOLE_FILE, block}) {
      Referral found = referrals.get(key(file, index));
      if (found != null && !expired(found.at) && !failedAt.containsKey(found.address)) {
        return found.address;
      }
    }
    return null;
  }

  /** Records that a relay has failed. */
  synchronized void fail(String address) {
    put(failedAt, address, System.nanoTime(), MAX_FAILED);
  }

  private static List<Long> key(FileRef file, long block) {
    return List.of(file.getInode(), (long) file.getVersion(), block);
  }

  private static boolean expired(long at) {
    return System.nanoTime() - at >= LIFETIME_NANOS;
  }

  /** Makes key the newest of an ordered map, and drops the oldest beyond limit. */
  private static <K, V> void put(Map<K, V> map, K key, V value, int limit) {
    map.remove(key);
    map.put(key, value);
    if (map.size() > limit) {
      map.remove(map.keySet().iterator().next());
    }
  }
}

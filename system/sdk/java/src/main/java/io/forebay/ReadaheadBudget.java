package io.forebay;

import io.grpc.netty.shaded.io.netty.util.internal.PlatformDependent;
import java.lang.ref.Cleaner;
import java.util.concurrent.Semaphore;

/**
 * Limits the data that all streams of the JVM have received ahead of their readers to a quarter of
 * its direct memory, or to 2 GiB if that is less.
 */
final class ReadaheadBudget {
  /** The most that one call holds: its flow-control window, the messages in delivery, and overhead. */
  private static final int CALL_BYTES = 13 << 20;
  private static final Semaphore FREE_BYTES =
      new Semaphore((int) Math.min(PlatformDependent.maxDirectMemory() / 4, Integer.MAX_VALUE));

  private ReadaheadBudget() {}

  /**
   * Reserves the memory for a call of the given length, or returns null if there is too little. The
   * result frees it, at the latest once the owner is unreachable.
   */
  static Cleaner.Cleanable tryReserve(Object owner, long lengthBytes) {
    int bytes = (int) Math.min(2 * lengthBytes, CALL_BYTES); // Netty's buffers are only partly filled.
    if (!FREE_BYTES.tryAcquire(bytes)) {
      return null;
    }
    return Transport.CLEANER.register(owner, () -> FREE_BYTES.release(bytes));
  }
}

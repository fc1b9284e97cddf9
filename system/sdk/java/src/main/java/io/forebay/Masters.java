package io.forebay;

import io.forebay.proto.Identity;
import io.forebay.proto.KeepAlive;
import io.forebay.proto.MasterList;
import io.forebay.proto.MetadataGrpc;
import io.forebay.proto.OpenSession;
import io.forebay.proto.Operation;
import io.forebay.proto.OperationBatch;
import io.forebay.proto.Principal;
import io.forebay.proto.Result;
import io.forebay.proto.ResultBatch;
import io.forebay.proto.SecurityGrpc;
import io.forebay.proto.WhoAmIRequest;
import io.grpc.StatusRuntimeException;
import java.io.Closeable;
import java.io.IOException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

/**
 * Sends operations to the leader, and makes each mutation take effect exactly once. It is safe for
 * concurrent use.
 */
final class Masters implements Closeable {
  static final SecureRandom RANDOM = new SecureRandom();
  private static final int KEEP_ALIVE_SECONDS = 10;
  /** The bits of the roles gateway, worker and admin, which act as root unless they name a user. */
  private static final int SUPERUSER_ROLES = 0b1110;

  /** Numbers mutations, so that the leader recognizes a retry. */
  private static final class Session {
    final long id;
    private final TreeSet<Long> unfinished = new TreeSet<>();
    private long last;

    Session(long id) {
      this.id = id;
    }

    synchronized long begin() {
      unfinished.add(++last);
      return last;
    }

    synchronized void end(long sequence) {
      unfinished.remove(sequence);
    }

    synchronized long ackedBelow() {
      return unfinished.isEmpty() ? last + 1 : unfinished.first();
    }
  }

  final Transport transport;
  final Duration timeout;
  private final Identity identity;
  private final List<String> configured;
  private final RetryBudget budget = new RetryBudget();
  private final Object opening = new Object();
  private final ScheduledExecutorService keepAlive = Executors.newSingleThreadScheduledExecutor(task -> {
    Thread thread = new Thread(task, "forebay-keepalive");
    thread.setDaemon(true);
    return thread;
  });
  private volatile Session session;
  private volatile String leader;
  private volatile long mastersVersion;
  private List<String> addresses;
  private int cursor;

  Masters(Options options) throws IOException {
    transport = new Transport(options);
    timeout = options.timeout;
    // A cluster without authentication cannot find out who is calling.
    String user = options.user.isEmpty() && !options.hasCredentials() ? System.getProperty("user.name") : options.user;
    identity = Identity.newBuilder().setUser(user).addAllGroups(options.groups).build();
    configured = new ArrayList<>(options.masters);
    addresses = configured;
    leader = addresses.get(0);
    keepAlive.scheduleWithFixedDelay(this::renewSession, KEEP_ALIVE_SECONDS, KEEP_ALIVE_SECONDS, TimeUnit.SECONDS);
  }

  private Result attempt(Operation.Builder operation, Session in, Duration limit) throws IOException {
    OperationBatch.Builder batch =
        OperationBatch.newBuilder().addOperations(operation).setIdentity(identity).setTimeoutNs(limit.toNanos());
    batch.setMastersVersion(mastersVersion);
    if (in != null) {
      batch.setSession(in.id).setAckedBelow(in.ackedBelow());
    }
    if (transport.cluster != null) {
      batch.setCluster(transport.cluster);
    }
    String address = leader;
    IOException failure;
    try {
      ResultBatch response = MetadataGrpc.newBlockingStub(transport.channel(address, "master"))
          .withDeadlineAfter(limit.toNanos(), TimeUnit.NANOSECONDS)
          .execute(batch.build());
      if (response.hasCluster()) {
        transport.cluster = response.getCluster();
      }
      if (response.hasMasters()) {
        learn(address, response.getMasters());
      }
      if (!response.hasError() && !response.getResults(0).hasError()) {
        budget.record(true);
        return response.getResults(0);
      }
      failure = ForebayException.of(response.hasError() ? response.getError() : response.getResults(0).getError());
    } catch (StatusRuntimeException e) {
      failure = transport.failed(e, address);
    }
    boolean unserved = ForebayException.is(failure, "NOT_LEADER", "UNAVAILABLE");
    budget.record(!unserved);
    if (unserved) {
      switchFrom(address, ForebayException.leaderOf(failure));
    }
    throw failure;
  }

  private synchronized void switchFrom(String failed, String hint) {
    if (!failed.equals(leader)) {
      return;
    } else if (hint.isEmpty() || hint.equals(failed)) {
      cursor = (cursor + 1) % addresses.size();
      leader = addresses.get(cursor);
      return;
    }
    leader = hint;
  }

  /** Adopts the leader's list of masters. The leader is first, and keeps the address at which it was reached. */
  private synchronized void learn(String via, MasterList list) {
    Set<String> all = new LinkedHashSet<>(configured);
    all.add(via);
    list.getAddressesList().stream().skip(1).forEach(all::add);
    addresses = new ArrayList<>(all);
    mastersVersion = list.getVersion();
  }

  /** Executes an operation that needs no session. */
  Result read(Operation.Builder operation) throws IOException {
    for (Retry retry = new Retry(timeout, budget::take); ; ) {
      try {
        return attempt(operation, null, timeout);
      } catch (IOException e) {
        if (!ForebayException.isTransient(e)) {
          throw e;
        }
        retry.await(e);
      }
    }
  }

  /** Returns the name of the user that the operations run as. */
  String user() throws IOException {
    if (!identity.getUser().isEmpty()) {
      return identity.getUser();
    }

    for (Retry retry = new Retry(timeout, budget::take); ; ) {
      String address = leader;
      try {
        Principal caller = SecurityGrpc.newBlockingStub(transport.channel(address, "master"))
            .withDeadlineAfter(timeout.toNanos(), TimeUnit.NANOSECONDS)
            .whoAmI(WhoAmIRequest.getDefaultInstance());
        return (caller.getRole() & SUPERUSER_ROLES) != 0 ? "root" : caller.getName();
      } catch (StatusRuntimeException e) {
        IOException failure = transport.failed(e, address);
        if (!ForebayException.isTransient(failure)) {
          throw failure;
        }
        switchFrom(address, ForebayException.leaderOf(failure));
        retry.await(failure);
      }
    }
  }

  private Session session() throws IOException {
    synchronized (opening) {
      if (session == null) {
        OpenSession.Builder open = OpenSession.newBuilder().setClient("java").setNonce(RANDOM.nextLong());
        session = new Session(read(Operation.newBuilder().setOpenSession(open)).getSession());
      }
      return session;
    }
  }

  private void renewSession() {
    Session current = session;
    try {
      if (current != null) {
        attempt(Operation.newBuilder().setKeepAlive(KeepAlive.getDefaultInstance()), current, timeout);
      }
    } catch (IOException e) {
      // The next renewal tries again, and a mutation replaces an expired session.
    }
  }

  /** Executes a mutation exactly once, or throws an error that says that its outcome is unknown. */
  Result mutate(Operation.Builder operation) throws IOException {
    // These may make an object store copy or delete a whole tree.
    boolean slow = operation.hasRename() || operation.getRemove().getRecursive() || operation.getCompleteFile().hasPrepared();
    Retry retry = new Retry(timeout, budget::take);
    for (boolean attempted = false; ; ) {
      Session in = session();
      operation.setSequence(in.begin());
      try {
        while (true) {
          try {
            return attempt(operation, in, slow ? Duration.ofHours(1) : timeout);
          } catch (IOException e) {
            if (!ForebayException.isTransient(e)) {
              throw e;
            }
            attempted |= !ForebayException.is(e, "RESOURCE_EXHAUSTED");
            retry.await(e);
          }
        }
      } catch (ForebayException e) {
        boolean expired = ForebayException.is(e, "SESSION_EXPIRED");
        synchronized (opening) {
          session = expired && session == in ? null : session;
        }
        if (expired && !attempted) {
          retry.await(e);
        } else if (expired || ForebayException.is(e, "DEADLINE_EXCEEDED")) {
          throw ForebayException.of(ForebayException.kindOf(e), "", "the outcome is unknown: " + e.getMessage());
        } else {
          throw e;
        }
      } finally {
        in.end(operation.getSequence());
      }
    }
  }

  @Override
  public void close() {
    keepAlive.shutdownNow();
    transport.close();
  }
}

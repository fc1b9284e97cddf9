package io.forebay;

import io.forebay.proto.DatasetSnapshotsGrpc;
import io.forebay.proto.GetStatus;
import io.forebay.proto.ListWorkers;
import io.forebay.proto.Operation;
import io.forebay.proto.PlacedWorker;
import io.forebay.proto.Placement;
import io.forebay.proto.ResolveRequest;
import io.forebay.proto.Result;
import io.forebay.proto.SnapshotGrant;
import io.grpc.StatusRuntimeException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Executes reads. It sends those in dataset snapshots to a worker, which resolves them without the
 * masters, and the others to the leader. It is safe for concurrent use.
 */
final class Namespace {
  private static final Pattern ROOT = Pattern.compile("(?=(/\\.snapshot/[^/]+))");
  private static final int MAX_GRANTS = 1024;
  private static final int MAX_WORKERS = 8;
  private static final long SYNC_NEVER = -1;

  /** A grant, with the start of its lease. */
  private record Grant(SnapshotGrant message, long asked) {}

  private final Masters masters;
  private final Map<String, Grant> grants = new ConcurrentHashMap<>(); // by DIR/.snapshot/NAME
  /** The first one resolves, and so has the manifest in memory. */
  private final Queue<String> workers = new ConcurrentLinkedQueue<>();

  Namespace(Masters masters) {
    this.masters = masters;
  }

  /** Executes GetStatus, ListStatus, GetUsage or RouteRead. */
  Result read(Operation.Builder operation) throws IOException {
    try {
      return dispatch(operation);
    } catch (IOException e) {
      if (!ForebayException.is(e, "UNAUTHENTICATED") || grants.isEmpty()) {
        throw e;
      }
    }
    grants.clear(); // A token has expired, or its key is gone.
    return dispatch(operation);
  }

  private Result dispatch(Operation.Builder operation) throws IOException {
    String path = pathOf(operation);
    for (Matcher root = ROOT.matcher(path); root.find(); ) {
      SnapshotGrant grant = grant(path.substring(0, root.end(1)));
      if (grant != null) {
        return atWorker(grant, operation);
      }
    }

    if (operation.getRouteRead().getFile().hasSnapshot()) {
      throw ForebayException.of("STALE", path, "its dataset snapshot has been removed, or you may no longer read it");
    }
    Result result = masters.read(operation);
    return result.hasSnapshotGrant() ? follow(operation.clone(), result) : result;
  }

  private static String pathOf(Operation.Builder operation) {
    return switch (operation.getKindCase()) {
      case GET_STATUS -> operation.getGetStatus().getPath();
      case LIST_STATUS -> operation.getListStatus().getPath();
      case GET_USAGE -> operation.getGetUsage().getPath();
      default -> operation.getRouteRead().getFile().getSnapshot().getPath();
    };
  }

  /** Executes an operation that a symbolic link has led into a snapshot. It modifies operation. */
  private Result follow(Operation.Builder operation, Result referral) throws IOException {
    String path = referral.hasResolved() ? referral.getResolved().getPath() : pathOf(operation);
    if (operation.hasGetStatus()) {
      operation.getGetStatusBuilder().setPath(path);
    } else if (operation.hasListStatus()) {
      operation.getListStatusBuilder().setPath(path);
    } else {
      operation.getGetUsageBuilder().setPath(path);
    }

    Result result = atWorker(referral.getSnapshotGrant(), operation);
    boolean complete = result.hasResolved() || !referral.hasResolved();
    return complete ? result : result.toBuilder().setResolved(referral.getResolved()).build();
  }

  /** Returns the grant for root, or null if the leader gives none. */
  private SnapshotGrant grant(String root) throws IOException {
    Grant held = grants.get(root);
    boolean leased = held != null && System.nanoTime() - held.asked < held.message.getLeaseNs();
    return leased ? held.message : ask(root);
  }

  private SnapshotGrant ask(String root) throws IOException {
    GetStatus.Builder get = GetStatus.newBuilder().setPath(root).setSyncOverride(true).setSyncInterval(SYNC_NEVER);
    long asked = System.nanoTime();
    Result result = Result.getDefaultInstance();
    try {
      result = masters.read(Operation.newBuilder().setGetStatus(get).setNoFollow(true));
    } catch (IOException e) {
      if (!ForebayException.leadsNowhere(e) && !ForebayException.is(e, "PERMISSION_DENIED")) {
        throw e;
      }
    }

    if (!result.hasSnapshotGrant()) {
      grants.remove(root);
      return null;
    }
    if (grants.size() >= MAX_GRANTS) {
      grants.clear();
    }
    grants.put(root, new Grant(result.getSnapshotGrant(), asked));
    return result.getSnapshotGrant();
  }

  private Result atWorker(SnapshotGrant grant, Operation.Builder operation) throws IOException {
    ResolveRequest request = ResolveRequest.newBuilder().setGrant(grant).addOperations(operation).build();
    for (Retry retry = new Retry(masters.timeout); ; ) {
      try {
        return resolve(worker(), request);
      } catch (IOException e) {
        if (!ForebayException.isTransient(e)) {
          throw e;
        }
        retry.await(e);
      }
    }
  }

  private Result resolve(String address, ResolveRequest request) throws IOException {
    try {
      Result result = DatasetSnapshotsGrpc.newBlockingStub(masters.transport.channel(address, "worker"))
          .withDeadlineAfter(masters.timeout.toNanos(), TimeUnit.NANOSECONDS)
          .resolve(request)
          .getResults(0);
      if (result.hasError()) {
        throw ForebayException.of(result.getError());
      }
      return result;
    } catch (StatusRuntimeException e) {
      IOException failure = masters.transport.failed(e, address);
      if (ForebayException.isTransient(failure) && ForebayException.retryAfterNanos(failure) == 0) {
        workers.remove(address);
      }
      throw failure;
    }
  }

  private synchronized String worker() throws IOException {
    String first = workers.peek();
    if (first != null) {
      return first;
    }

    Result result = masters.read(Operation.newBuilder().setListWorkers(ListWorkers.newBuilder().setPlacement(true)));
    List<PlacedWorker> live = new ArrayList<>(Placement.parseFrom(result.getPlacement()).getWorkersList());
    if (live.isEmpty()) {
      throw ForebayException.of("UNAVAILABLE", "", "the cluster has no live worker: start one");
    }

    Collections.shuffle(live, Masters.RANDOM);
    live.stream().limit(MAX_WORKERS).forEach(one -> workers.add(one.getAddress()));
    return live.get(0).getAddress();
  }
}

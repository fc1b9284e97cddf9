package io.forebay;

import io.forebay.proto.BlockRoute;
import io.forebay.proto.FileRef;
import io.forebay.proto.PlacedWorker;
import java.util.List;

/** One block of a file, and the worker processes ("host:port") at which to read it. */
public final class BlockInfo {
  public final long offset;
  public final long length;
  /** The workers that have the block cached. */
  public final List<String> holders;
  /** The holders, or if there are none, the worker that will cache the block when it is read. */
  public final List<String> preferred;

  BlockInfo(FileRef file, BlockRoute route) {
    offset = route.getIndex() * file.getBlockSize();
    length = Math.min(file.getBlockSize(), file.getLength() - offset);
    List<String> all = route.getWorkersList().stream().map(PlacedWorker::getAddress).toList();
    holders = all.subList(0, route.getHolders());
    preferred = holders.isEmpty() ? all.subList(0, Math.min(1, all.size())) : holders;
  }
}

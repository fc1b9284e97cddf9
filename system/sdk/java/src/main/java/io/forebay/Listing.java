package io.forebay;

import io.forebay.proto.FileStatus;
import io.forebay.proto.FileType;
import io.forebay.proto.ListStatus;
import io.forebay.proto.Operation;
import io.forebay.proto.Result;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.nio.file.NotDirectoryException;

/** The entries of a directory in the order of their names, fetched a page at a time. */
public final class Listing {
  private final ForebayClient client;
  private final String path;
  private final ListStatus.Builder request;
  private Result page;
  private int position;

  Listing(ForebayClient client, String path) throws IOException {
    this.client = client;
    this.path = path;
    request = ListStatus.newBuilder().setPath(path);
    fetch();
    if (page.getStatus().getType() == FileType.FILE_TYPE_SYMLINK) {
      request.setPath(client.lookup(path, 0, false).getStatus().getPath());
      fetch();
    }
  }

  private void fetch() throws IOException {
    page = client.masters.read(Operation.newBuilder().setListStatus(request));
    position = 0;
  }

  /** Returns the next entry, or null after the last. A link to a file is described as that file. */
  public FileInfo next() throws IOException {
    while (position == page.getEntriesCount()) {
      if (page.getNextToken().isEmpty()) {
        return null;
      }
      request.setStartAfter(page.getNextToken());
      fetch();
    }
    FileStatus entry = page.getEntries(position++);
    String name = path;
    if (page.getStatus().getType() == FileType.FILE_TYPE_DIRECTORY) {
      name = path.replaceFirst("/$", "") + entry.getPath().substring(entry.getPath().lastIndexOf('/'));
    }
    if (entry.getType() != FileType.FILE_TYPE_SYMLINK) {
      return new FileInfo(entry, name);
    }
    try {
      FileStatus target = client.lookup(entry.getPath(), 0, false).getStatus();
      // Links to directories are left out, because they can form cycles.
      return target.getType() == FileType.FILE_TYPE_FILE ? new FileInfo(target, name) : next();
    } catch (FileNotFoundException | NotDirectoryException dangling) {
      return next();
    }
  }
}

package io.forebay.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;

/** Adapts the file system to FileContext, which YARN uses. Name it in fs.AbstractFileSystem.forebay.impl. */
public final class ForebayFs extends DelegateToFileSystem {
  public ForebayFs(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new ForebayFileSystem(), conf, "forebay", false);
  }

  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    ((ForebayFileSystem) fsImpl).rename(source, target, overwrite ? Options.Rename.OVERWRITE : Options.Rename.NONE);
  }
}

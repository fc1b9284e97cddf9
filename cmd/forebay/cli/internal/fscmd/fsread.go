package fscmd

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

func catCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "cat PATH...", Short: "Print files", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs cat /logs/today | grep error",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			return copyOut(ctx, con, c, path, 0, -1)
		}),
	}
}

// copyOut writes length bytes of a file, starting at offset, to standard output. A negative length
// means all, and a negative offset counts from the end. It reads the version that it opened, even
// if the file is replaced meanwhile.
func copyOut(ctx context.Context, con *console.Console, c *client.Client, path dfs.Path, offset, length int64) error {
	f, err := c.Open(ctx, string(path))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if offset < 0 {
		offset = max(f.Size()+offset, 0)
	}

	if offset > 0 {
		if _, err := f.Seek(offset, io.SeekStart); err != nil {
			return err
		}
	}

	if length < 0 {
		_, err = f.WriteTo(con.Buffered)
		return err
	}

	_, err = io.Copy(con.Buffered, io.LimitReader(f, length))
	return err
}

func headCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return partCommand(con, dialer, &cobra.Command{
		Use: "head PATH...", Short: "Print the beginning of files",
		Example: "  forebay fs head -c 4KiB /dataset/train.csv",
	}, func(n int64) (offset, length int64) { return 0, n })
}

func tailCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return partCommand(con, dialer, &cobra.Command{
		Use: "tail PATH...", Short: "Print the end of files",
		Example: "  forebay fs tail -c 64KiB /logs/today",
	}, func(n int64) (offset, length int64) {
		if n == 0 { // Without this case, offset -0 would print the whole file.
			return 0, 0
		}
		return -n, -1
	})
}

// partCommand adds to cmd the flag and the RunE function that head and tail share. The function
// part converts the value of --bytes to the offset and length to pass to copyOut.
func partCommand(
	con *console.Console, dialer *connection.Dialer, cmd *cobra.Command, part func(n int64) (offset, length int64),
) *cobra.Command {
	var size string
	cmd.Args = cobra.MinimumNArgs(1)
	cmd.Flags().StringVarP(&size, "bytes", "c", "1KiB", "number of bytes to print, as a `size`")

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		n, err := cmdline.SizeFlag(size)
		if err != nil {
			return err
		}
		offset, length := part(n)
		return copyOut(ctx, con, c, path, offset, length)
	})
	return cmd
}

func newHash(algorithm string) (hash.Hash, error) {
	switch strings.ToLower(algorithm) {
	case "sha256":
		return sha256.New(), nil
	case "crc32c":
		return crc32.New(crc32.MakeTable(crc32.Castagnoli)), nil
	}
	return nil, dfs.Errorf(dfs.InvalidArgument, "checksum", algorithm, "want sha256 or crc32c")
}

// checksumCommand returns the checksum command. It computes the checksum from data read through the
// workers, so it also verifies the whole read path.
func checksumCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var algorithm string
	cmd := &cobra.Command{
		Use: "checksum PATH...", Short: "Compute checksums of file contents", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs checksum /dataset/train.tar\n  forebay fs checksum -a crc32c /dataset/train.tar",
	}
	cmd.Flags().StringVarP(&algorithm, "algorithm", "a", "sha256", "sha256 or crc32c")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := con.NewListing()
		defer out.End()

		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			h, err := newHash(algorithm)
			if err != nil {
				return err
			}

			f, err := c.Open(ctx, string(path))
			if err != nil {
				return err
			}
			defer func() { _ = f.Close() }()

			if _, err := f.WriteTo(h); err != nil {
				return err
			}

			sum := fmt.Sprintf("%x", h.Sum(nil))
			info := map[string]string{"path": string(path), "algorithm": strings.ToLower(algorithm), "checksum": sum}
			return out.Add(info, func(w io.Writer) { fmt.Fprintf(w, "%s  %s\n", sum, console.Escape(string(path))) })
		})(cmd, args)
	}
	return cmd
}

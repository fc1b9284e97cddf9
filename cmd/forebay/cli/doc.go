// Package cli implements the forebay command. It parses arguments and configuration, calls package
// client, admin or node, and prints the result. It keeps no global state and never exits the
// process, so tests can run it in-process.
//
// Each group of commands is a package under internal, such as fscmd or admincmd. Main creates a
// console.Console for output, a settings.Loader for the configuration and a connection.Dialer for
// the cluster. Each command takes those that it uses.
//
// # Errors
//
// A failed command prints one line starting with "forebay: " to standard error, and exits with the
// code that package exitcode assigns to the error's kind. A command with several paths, or one that
// copies a tree, prints each error and continues; it exits with the code of the first. Listings and
// sums stop at the first directory that they cannot read, because incomplete output would look
// complete.
//
// # Output
//
// Results go to standard output as text or, with --json, as one JSON array for a list and one
// object for a single item. JSON keys are lowerCamelCase. Scripts depend on the keys and on exit
// codes, so do not change or remove them. In text output, names and messages are escaped so that
// they cannot break a line or control the terminal.
//
// # Copies
//
// put, get, cp and load walk a tree in one goroutine and copy a bounded number of files
// concurrently (see fscmd). They guarantee the following:
//
//   - A file appears under its name only when it is complete.
//   - Without -f, nothing is overwritten, even if it is created during the copy.
//   - Nothing is written outside the target.
//   - After an interrupt, no new copy starts, and running copies clean up before the command
//     returns.
//
// # Signals
//
// The first SIGINT or SIGTERM cancels the context of Main. A command then exits with 130, and a
// server shuts down cleanly and exits with 0. A second signal kills the process, except that
// `forebay mount` ignores a repeated SIGTERM.
//
// # Adding a command
//
// Write a function that returns a cobra.Command and add it to its group. Use Dialer.OnPaths or
// RunOn for path arguments, so that they may be local paths under a FUSE mount, and
// Console.NewListing, Table or PrintJSON for output. Put logic that another front end could need in
// package client or admin. Run "make docs" to update the reference.
package cli

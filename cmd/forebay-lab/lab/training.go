package lab

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/bench/training"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// trainingCommand returns the training command. The user supplies a Python interpreter for PyTorch,
// TensorFlow or both. The command compares the loss as well as the speed, because a FUSE mount that
// returned wrong data would change the loss.
func trainingCommand() *cobra.Command {
	cfg := training.Config{S3Server: s3server.Find()}
	var out string
	cmd := &cobra.Command{
		Use:   "training",
		Short: "Train models through the FUSE mount, from S3 and from local disk, and compare",
		Long: `Start an S3 server with a generated data set and run the training loops in workloads/ml:
PyTorch on JPEG files and on a click table with embeddings, and TensorFlow on JPEG files and on
TFRecords. Each epoch is a new process that resumes from the last checkpoint. The samples,
their bytes and the loss must be identical on every target.

An accelerator from the MLPerf Storage configurations is emulated, and its utilization is
recorded in the manifest. The command needs permission to mount FUSE file systems.

` + "`make validate-ml`" + " installs the frameworks and runs this command.",
		Example: "  forebay-lab training --torch /usr/bin/python3 --samples 200\n  forebay-lab training --torch " +
			"~/torch/bin/python --tensorflow ~/tf/bin/python --out results",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case cfg.Torch == "" && cfg.TensorFlow == "":
				return errors.New("training: no framework given: set --torch or --tensorflow to a Python " +
					"interpreter, or run `make validate-ml`")
			case cfg.S3Server == "":
				return errors.New(
					"training: versitygw not found: set --s3-server, or run `make validate-ml`, which installs it")
			case cfg.Samples < 1 || cfg.Epochs < 1:
				return fmt.Errorf("training: --epochs %d, --samples %d: want at least 1 of each",
					cfg.Epochs, cfg.Samples)
			}
			cfg.Rec = record.New("training", cmd.ErrOrStderr())
			if err := training.Run(cmd.Context(), cfg); err != nil {
				return fmt.Errorf("training: %w", err)
			}
			fmt.Fprint(cmd.OutOrStdout(), cfg.Rec.Table())
			if out == "" {
				return nil
			}
			dir, err := cfg.Rec.Write(out)
			fmt.Fprintln(cmd.ErrOrStderr(), "training: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().StringVar(&cfg.S3Server, "s3-server", cfg.S3Server, "path of the versitygw binary")
	cmd.Flags().StringVar(&cfg.Scripts, "scripts", "workloads/ml", "directory of the training scripts")
	cmd.Flags().StringVar(&cfg.Torch, "torch", "", "`python` interpreter with PyTorch, torchvision and boto3")
	cmd.Flags().StringVar(&cfg.TensorFlow, "tensorflow", "", "`python` interpreter with TensorFlow and Pillow")
	cmd.Flags().IntVar(&cfg.Samples, "samples", 1000,
		"number of images in the data set; the click table has 100 times as many rows")
	cmd.Flags().IntVar(&cfg.Epochs, "epochs", 3, "number of epochs per training loop and target")
	cmd.Flags().StringVar(&out, "out", "", "directory for the manifest, raw data and table (default: print only)")
	return cmd
}

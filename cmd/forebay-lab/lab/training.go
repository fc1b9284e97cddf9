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
		Short: "Compare ML training through the FUSE mount with S3 and the local disk",
		Long: `Check that ML training jobs get correct data through Forebay's FUSE mount, and measure whether the
data arrives fast enough to keep a GPU busy.

The command generates a data set in a local S3 server, and trains small PyTorch and TensorFlow
models on JPEG files, TFRecord files and a table of ad-click records. Each model is trained on
four kinds of storage: a local copy, S3 directly, and a FUSE mount with each of the profiles
general and dataset. The command fails unless all four yield the same data and the same loss.

No GPU is needed. The scripts emulate the time that a GPU would take per sample, using figures
from the MLPerf Storage benchmark. The output shows the samples per second, and the percentage of
the time that this GPU would have been busy instead of waiting for data.

The command needs permission to mount FUSE file systems.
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
	cmd.Flags().StringVar(&cfg.S3Server, "s3-server", cfg.S3Server, "path of versitygw, the S3 server to run")
	cmd.Flags().Lookup("s3-server").DefValue = "the one installed by make versitygw"
	cmd.Flags().StringVar(&cfg.Scripts, "scripts", "workloads/ml", "directory of the training scripts")
	cmd.Flags().StringVar(&cfg.Torch, "torch", "", "`python` interpreter with PyTorch, torchvision and boto3")
	cmd.Flags().StringVar(&cfg.TensorFlow, "tensorflow", "", "`python` interpreter with TensorFlow and Pillow")
	cmd.Flags().IntVar(&cfg.Samples, "samples", 1000,
		"number of images to generate; the ad-click table gets 100 times as many rows")
	cmd.Flags().IntVar(&cfg.Epochs, "epochs", 3,
		"number of passes over the data set, for each model and kind of storage")
	cmd.Flags().StringVar(&out, "out", "", "save the table and raw data in this directory (default: print only)")
	return cmd
}

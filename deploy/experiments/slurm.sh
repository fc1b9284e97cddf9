#!/bin/sh
# Runs an experiment as a Slurm job array, and merges the shards when all have succeeded.
#
#   slurm.sh ./forebay-lab policies.yaml 20
#
# The binary and the working directory must be on a shared file system. If a task fails or reaches
# its time limit, run the script again: finished runs are not repeated.
set -eu
[ $# = 3 ] || { echo "usage: $0 BINARY EXPERIMENT SHARDS" >&2; exit 2; }
export LAB="$1" EXPERIMENT="$2" SHARDS="$3"

"$LAB" sim experiment "$EXPERIMENT" --memory 15GiB --dry-run
array=$(sbatch --parsable --array "0-$((SHARDS - 1))" --cpus-per-task 4 --mem 16G --time 2:00:00 \
  --wrap '"$LAB" sim experiment "$EXPERIMENT" --shard "$SLURM_ARRAY_TASK_ID/$SHARDS" --jobs 4 --memory 15GiB')
sbatch --dependency "afterok:${array%%;*}" --kill-on-invalid-dep yes --wrap '"$LAB" sim merge "$EXPERIMENT"'

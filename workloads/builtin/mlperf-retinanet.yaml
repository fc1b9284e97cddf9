# Sample size, readers, batch and step time are those of MLPerf Storage 3.0 for one B200.
description: MLPerf Storage's RetinaNet, which reads 505 shuffled files of 323 KB per second. It passes at 85% utilization.
kind: training
files: 1170301
scale: 0.005             # multiplies the number of files
filesPerDirectory: 1170301
samplesPerFile: 1
sampleSize: 322957
readers: 8
epochs: 2
batch: 24
stepTime: 47.55ms
prefetch: 8

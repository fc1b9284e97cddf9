# Opens three.tar.gz, which needs no command besides the servers'.

expect() { forebay fs cat "$1" | cmp - <(content "$2"); }

tar --xattrs -xzf "$ARCHIVE"

# The third master must catch up from a converted log to complete the majority. The store is down.
start_masters 3 1
forebay worker >&2 &
worker=$!
await_worker
expect /scratch/soft 2500000
expect /s3/data/small 5000

start_store
describe restarted
await test -e store/buckets/bucket/queued
content 3000 | cmp - store/buckets/bucket/queued

start_masters 2
kill -KILL ${masters[1]}
forebay fs mkdir /later
describe failed-over

# Neither a sync nor a sweep may drop a snapshot, and a removal spares its namesake.
forebay snapshot ls /s3/data | grep v1
forebay snapshot prune /s3/data
forebay snapshot rm /s3/data v2
forebay snapshot verify /s3/data v1
forebay snapshot verify /s3/other v2
expect /s3/data/.snapshot/v1/twin 5000
expect /s3/other/.snapshot/v2/small 2000

start_mount
test "$(stat -c %a mnt/private)" = 600
content 6000 | cmp - mnt/private
umount mnt
wait $mount

env -u FOREBAY_CONFIG forebay snapshot ls s3://bucket/data "${store_options[@]}" | grep v1

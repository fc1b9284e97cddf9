# Opens a saved state. The cluster's is opened in three ways, each of which leaves its answers to
# the queries in a directory.

expect() { forebay fs cat "$1" | cmp - <(content "$2"); }

expect_stored_files() {
	expect /s3/data/uncached 7000
	expect /s3/late/renamed 1000
	expect /s3/data/link 5000
	expect /s3/data/.snapshot/v1/removed 9000
	forebay snapshot verify /s3/data v1
}

expect_key_works() (
	forebay gateway >&2 &
	await bash -c ': </dev/tcp/127.0.0.1/20008'
	. ./key
	curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
		-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:20008/s3/data/small >answer
	kill $!
	wait $!
	content 5000 | cmp - answer
)

# The release's certificates must work together with one that this build issues from its CA.
expect_certificates_work() {
	forebay master --certs certs/master/m1 >&2 &
	master=$!
	forebay worker --certs certs/worker/w1 >&2 &
	worker=$!
	FOREBAY_CERTS=certs/admin/ops await_worker

	forebay auth cert --expires 1h user/ann
	FOREBAY_CERTS=certs/user/ann expect /s3/data/small 5000
	stop_cluster
}

tar --xattrs -xzf "$ARCHIVE"

start_store
start_mount
umount mnt
wait $mount
content 6000 | cmp - store/buckets/standalone/queued
kill_store

start_up
forebay fs mount update --accept-store / # tar has created another directory.
expect /cached 8000
grep -qFf up.token up.out
kill $up
wait $up

# The store is down, so these files can only come from the worker's directory.
start_cluster
expect /s3/data/small 5000
expect /s3/data/large 3000000

start_store
describe restarted
expect_stored_files
FOREBAY_SECURITY_TOKEN=$(<token) forebay auth whoami | grep ann
await test -e store/buckets/bucket/queued
content 3000 | cmp - store/buckets/bucket/queued
expect_key_works
forebay admin upgrade
content 4000 | forebay fs put - /s3/new
expect /s3/new 4000
stop_cluster

if (($(date +%s) < $(<certs/expiry))); then
	expect_certificates_work
fi

# Without the inode store, the master has to read the release's Raft snapshot and journal entries.
rm -r journal metadata worker
tar -xzf "$ARCHIVE" ./journal ./worker
start_cluster
describe replayed
stop_cluster

rm -r journal metadata
forebay admin restore /srv/backup
start_cluster
describe restored
expect_stored_files

# Opens a saved state. The cluster's is opened in three ways, each of which leaves its answers to
# the queries in a directory.

expect() { forebay fs cat "$1" | cmp - <(content "$2"); }

# The state of format 0 is older than /s3/data/link. It has a hard link and a TTL.
is_format0() { [[ $ARCHIVE == */format-0/* ]]; }

contents() { find "$@" -printf '%p\n' -type f -exec cksum {} + | sort; }

# expect_refusal TEXT COMMAND... expects a failure that says TEXT, and changes no directory.
expect_refusal() {
	local before dirs
	dirs=$(ls -d journal metadata worker up cache 2>/dev/null || true)
	before=$(contents $dirs)
	if timeout 60 "${@:2}" 2>refusal; then
		return 1
	fi

	grep -F "$1" refusal || { cat refusal && false; }
	diff <(echo "$before") <(contents $dirs)
}

# As long as the master refuses, the earlier build may need the worker's directory.
expect_worker_waits() {
	local before
	before=$(contents worker)
	forebay worker 2>waiting &
	await grep 'waiting for a master' waiting
	kill $!
	wait $!
	rm waiting
	diff <(echo "$before") <(contents worker)
}

accept_changes() {
	if is_format0; then
		expect_worker_waits
		expect_refusal '"/scratch/hard" is a hard link to "/scratch/cached"' forebay master
		grep -F '"/s3/data/uncached" has a TTL' refusal
		forebay admin convert journal metadata
	fi
}

# expect_later_format_refused DIR COMMAND...
expect_later_format_refused() {
	mv "$1/FORMAT-1" "$1/FORMAT-2"
	expect_refusal 'it has format 2' "${@:2}"
	mv "$1/FORMAT-2" "$1/FORMAT-1"
}

expect_stored_files() {
	expect /s3/data/uncached 7000
	expect /s3/late/renamed 1000
	is_format0 || expect /s3/data/link 5000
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
sed -i 's/fs count/fs du/' queries

start_store
start_mount
umount mnt
wait $mount
content 6000 | cmp - store/buckets/standalone/queued
expect_later_format_refused cache/s3-* env -u FOREBAY_CONFIG forebay mount s3://standalone mnt "${store_options[@]}" \
	--cache-dir /srv/cache --restart=false
kill_store

start_up
forebay fs mount update --accept-store / # tar has created another directory.
expect /cached 8000
grep -qFf up.token up.out
kill $up
wait $up
expect_later_format_refused up env -u FOREBAY_CONFIG forebay up --dir /srv/up

# The store is down, so these files can only come from the worker's directory.
accept_changes
start_cluster
expect /scratch/cached 2000000
! is_format0 || expect /scratch/hard 2000000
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

expect_later_format_refused journal forebay master
expect_later_format_refused metadata forebay master
expect_later_format_refused worker forebay worker
expect_later_format_refused worker/ssd forebay worker

if (($(date +%s) < $(<certs/expiry))); then
	expect_certificates_work
fi

# Without the inode store, the master has to read the release's Raft snapshot and journal entries.
rm -r journal metadata worker
tar -xzf "$ARCHIVE" ./journal ./worker
accept_changes
start_cluster
describe replayed
stop_cluster

rm -r journal metadata
if is_format0; then
	mkdir journal
	expect_refusal '"/scratch/hard" is a hard link' forebay admin restore /srv/backup
	forebay admin restore --convert /srv/backup
else
	forebay admin restore /srv/backup
fi
start_cluster
describe restored
expect_stored_files

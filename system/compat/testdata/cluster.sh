# Starts and stops the processes of TestSavedState. They have their own network, and their state is
# always in /srv, because the journal records addresses and the workers record directories.

export FOREBAY_CONFIG=/srv/forebay.yaml

store_options=(-O endpoint=http://127.0.0.1:19900 -O access_key=forebay-lab -O secret_key=forebay-lab-secret)

await() { until "$@" >/dev/null 2>&1; do sleep 0.05; done; }

start_store() {
	forebay-lab store --dir /srv/store --latency 0s >&2 &
	store=$!
	await bash -c ': </dev/tcp/127.0.0.1/19900'
}

kill_store() {
	kill -KILL $store
	wait $store || true
}

start_cluster() {
	forebay master >&2 &
	master=$!
	forebay worker >&2 &
	worker=$!
	await_worker
}

# start_masters N... starts some of three masters.
start_masters() {
	for n in "$@"; do
		FOREBAY_MASTER_ID=m$n FOREBAY_MASTER_ADDRESS=127.0.0.1:2000$n FOREBAY_MASTER_HTTP_ADDRESS=127.0.0.1:2200$n \
			FOREBAY_MASTER_JOURNAL_ADDRESS=127.0.0.1:2100$n FOREBAY_MASTER_JOURNAL_DIR=/srv/m$n/journal \
			FOREBAY_MASTER_METADATA_DIR=/srv/m$n/metadata forebay master >&2 &
		master=$!
		masters[n]=$!
	done
}

await_worker() {
	until forebay admin report 2>/dev/null | grep -w live >/dev/null; do
		kill -0 $master $worker
	done
}

stop_cluster() {
	kill $worker
	wait $worker
	kill $master
	wait $master
}

start_up() {
	env -u FOREBAY_CONFIG forebay up --dir /srv/up >up.out &
	up=$!
	until grep -qs Ctrl-C up.out; do
		kill -0 $up
	done
}

# start_mount starts a standalone mount that uploads in the background.
start_mount() {
	mkdir -p mnt
	env -u FOREBAY_CONFIG FOREBAY_CLIENT_WRITETYPE=ASYNC_THROUGH forebay mount s3://standalone mnt \
		"${store_options[@]}" --sync never --cache-dir /srv/cache --cache-size 64MiB --restart=false >mount.out &
	mount=$!
	until grep -qs 'is mounted' mount.out; do
		kill -0 $mount
	done
	rm mount.out
}

# content N prints N bytes that compress well, but differ from page to page.
content() { awk -v n="$1" 'BEGIN { for (i = 0; i < n; i += 1000) printf "%999d\n", i }'; }

# describe DIR writes the answer to each query into a file in DIR.
describe() {
	mkdir "$1"
	while read -r name query; do
		forebay $query --json >"$1/$name.json"
	done <queries
}

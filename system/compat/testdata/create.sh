# Creates the state that a release saves. When you add a stored format, use it here.

cat >forebay.yaml <<END
security: {secrets: /srv/secrets.key}
master:
  journal: {dir: /srv/journal}
  metadata: {dir: /srv/metadata}
  jobs: {retention: 0s}
worker:
  dir: /srv/worker
  tiers: SSD:/srv/worker/ssd:64MiB
END

cat >queries <<END
files fs ls -R /s3/data /s3/imported /s3/late /scratch
status fs stat /s3/data/small /s3/data/large /scratch/cached
acl fs getfacl /s3/data
xattrs fs getfattr /s3/data/small
totals fs du /s3/data
mounts fs mounts
quotas fs quota ls
shares fs share ls
snapshots snapshot show /s3/data v1
policies policy ls
jobs job stat 1 2
tokens auth token ls
keys auth key ls
public auth public ls
END

forebay auth init ca
forebay auth cert --expires 87000h master/m1 worker/w1 admin/ops
cp certs/master/m1/secrets.key .
date -d '87000 hours' +%s >certs/expiry

# The store is down when the file is closed, so its upload stays queued.
mkdir -p store/buckets/standalone
start_store
start_mount
exec 3>mnt/queued
kill_store
content 6000 >&3
exec 3>&-
await bash -c '! grep -r . cache/*/staging' # The kernel releases the file after close has returned.
kill -KILL $mount
wait $mount || true
umount mnt

start_up
content 8000 | forebay fs put -w MUST_CACHE - /cached
kill $up
wait $up
grep -o 'TOKEN=.*' up.out >up.token
rm up.out

mkdir -p store/buckets/bucket/imported/{a,b}
touch store/buckets/bucket/imported/{a,b}/{1,2,3}
start_store
start_cluster

forebay fs mount /s3 s3://bucket --sync never -O dir_mode=755 -O file_mode=644 "${store_options[@]}"
forebay job watch "$(forebay fs load --metadata-only /s3 --background)"
forebay fs mkdir /s3/data /s3/archive /scratch

content 5000 | forebay fs put -w THROUGH - /s3/data/small
content 3000000 | forebay fs put --block-size 1MiB - /s3/data/large
content 7000 | forebay fs put -w THROUGH - /s3/data/uncached
content 9000 | forebay fs put - /s3/data/removed
content 2000000 | forebay fs put -w MUST_CACHE - /scratch/cached
forebay fs cat /s3/data/small >/dev/null

forebay snapshot create /s3/data v1 --copy-to /s3/archive
forebay fs rm /s3/data/removed

forebay fs ln -s ../s3/data/small /scratch/soft
forebay fs ln -s small /s3/data/link
forebay fs chown ann:research /s3/data/small
forebay fs chmod 640 /s3/data/small
forebay fs setfattr -n user.origin -v sensor-7 /s3/data/small
forebay fs setfacl --modify u:bob:rx,d:g:research:rX /s3/data
forebay fs pin /s3/data/large
forebay fs quota set --inodes 100 --bytes 1GiB /s3/data
forebay fs share set --guaranteed 30% /s3/data
forebay policy add models /s3/models --pin
forebay auth token create ann --groups research >token
forebay auth key create ann --read-only --path /s3/data >key
forebay auth public add /s3/imported

# What follows the checkpoint is only in the journal's entries.
forebay admin journal checkpoint
forebay fs mkdir /s3/late
content 1000 | forebay fs put - /s3/late/new
forebay fs mv /s3/late/new /s3/late/renamed

describe saved
forebay admin backup /srv/backup

kill_store
content 3000 | forebay fs put -w ASYNC_THROUGH - /s3/queued
kill $worker
wait $worker
kill -KILL $master
wait $master || true

tar --xattrs --sparse --hard-dereference -czf "$ARCHIVE" .

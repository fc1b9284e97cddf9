# Created three.tar.gz, with the build of commit b3dce53f, in the environment of create.sh. It has
# three masters whose logs differ, and nothing that format 1 lacks. Never run it again.

cat >forebay.yaml <<END
security: {secrets: /srv/secrets.key}
master:
  peers: [m1=127.0.0.1:21001/127.0.0.1:20001, m2=127.0.0.1:21002/127.0.0.1:20002, m3=127.0.0.1:21003/127.0.0.1:20003]
worker:
  masters: [127.0.0.1:20001, 127.0.0.1:20002, 127.0.0.1:20003]
  dir: /srv/worker
  tiers: SSD:/srv/worker/ssd:64MiB
client:
  masters: [127.0.0.1:20001, 127.0.0.1:20002, 127.0.0.1:20003]
END

cat >queries <<END
files fs ls -R /s3/data /s3/other /s3/imported /scratch
acl fs getfacl /s3/data /scratch/ann
xattrs fs getfattr /scratch/ann/cached
mounts fs mounts
snapshots snapshot show /s3/data v1
END

forebay auth init ca
cp ca/secrets.key .
rm -r ca

mkdir -p store/buckets/bucket/imported/{a,b}
touch store/buckets/bucket/imported/{a,b}/{1,2,3}
start_store
start_masters 1 2 3
forebay worker >&2 &
worker=$!
await_worker

forebay fs mount /s3 s3://bucket --sync never "${store_options[@]}"
forebay fs mkdir /s3/data /s3/other /s3/archive /scratch /scratch/ann
content 5000 | forebay fs put - /s3/data/small
content 2000 | forebay fs put - /s3/other/small
forebay fs pin /s3/data/small
forebay fs cat /s3/data/small >/dev/null

# A snapshot in its own repository, with a manifest that names the object of a hard link, and two
# that share a name in another one.
forebay fs ln /s3/data/small /s3/data/twin
forebay snapshot create /s3/data v1
forebay fs rm /s3/data/twin
forebay snapshot create /s3/data v2 --copy-to /s3/archive
forebay snapshot create /s3/other v2 --copy-to /s3/archive
forebay fs pin /s3/data/.snapshot/v1
forebay fs setfacl --modify u:bob:rx /s3/data
forebay admin journal checkpoint

# The third master misses the rest.
kill -KILL ${masters[3]}
wait ${masters[3]} || true
forebay job watch "$(forebay job submit load --metadata-only /s3)"
forebay fs chown ann:research /scratch/ann
forebay fs setfacl --modify d:u:bob:rx /scratch/ann
content 2500000 | forebay fs put -w MUST_CACHE --block-size 2MiB - /scratch/ann/cached
forebay fs chmod 600 /scratch/ann/cached
forebay fs setfattr -n user.origin -v sensor-7 /scratch/ann/cached
forebay fs set-ttl 876000h /scratch/ann/cached
forebay fs set-ttl 0 /scratch/ann/cached
forebay fs ln -s ann/cached /scratch/soft
describe saved

kill_store
content 3000 | forebay fs put -w ASYNC_THROUGH - /s3/queued
kill -KILL $worker ${masters[1]} ${masters[2]}
wait || true

# A standalone mount with a mode that only its cache has.
mkdir mnt store/buckets/standalone
start_store
start_mount
content 6000 >mnt/private
chmod 600 mnt/private
umount mnt
wait $mount
kill_store

tar --xattrs --sparse --hard-dereference -czf "$ARCHIVE" .

# The steps of TestGuestNFS. An argument is the version of NFS.
#
# /srv/nfsN is exported with root_squash. Three clients with their own caches mount it at /mnt/CLIENT/N.
# The worker sees its client's mount at the master's path. The namespace has the share at /N.

mount_shares() {
	printf '%s\n' '[nfsd]' grace-time=10 lease-time=10 >/etc/nfs.conf
	install -d -m 777 /srv/nfs{3,4}
	for v in 3 4; do echo "/srv/nfs$v 127.0.0.1(rw,sync,root_squash,no_subtree_check,fsid=$v)"; done >/etc/exports
	systemctl start nfs-server

	# With one minor version, the server would take the three mounts for one client.
	local minor=0
	for client in other master worker; do
		mount -m -t nfs -o vers=3,nosharecache 127.0.0.1:/srv/nfs3 /mnt/$client/3
		mount -m -t nfs -o vers=4.$((minor++)),nosharecache 127.0.0.1:/srv/nfs4 /mnt/$client/4
	done
}

start_servers() {
	edit_unit forebay-master '[Service]' ReadWritePaths=/mnt/master
	edit_unit forebay-worker '[Service]' BindPaths=/mnt/worker:/mnt/master
	systemctl daemon-reload
	systemctl start forebay-master forebay-worker forebay-mount@data
	ready 30000
	for v in 3 4; do forebay fs mount /$v /mnt/master/$v; done
}

driver() {
	FOREBAY_NFS=/mnt/master/$1:/mnt/worker/$1 CI=true /share/local.test -test.v -test.run ^TestNFS | tee /tmp/driver
	echo "note: $(grep -c -- '--- PASS' /tmp/driver) tests of the driver passed"
	rm -r /srv/nfs$1/test-*
}

# Appends by another client, and on the server itself, are kept.
append() {
	umask 0
	printf A >/mnt/data/$1/log
	printf B >>/mnt/data/$1/log
	printf x >>/mnt/other/$1/log
	printf C >>/mnt/data/$1/log
	as forebay sh -c "printf y >>/srv/nfs$1/log"
	printf D >>/mnt/data/$1/log
	holds /srv/nfs$1/log ABxCyD
}

# A file that is not cached can be read although it has changed since Forebay saw it.
fresh_open() {
	cd /mnt/other/$1
	mkdir fresh
	echo old | tee fresh/{rewritten,replaced}
	stat /mnt/data/$1/fresh/{rewritten,replaced} /mnt/worker/$1/fresh/*

	echo longer >fresh/rewritten
	echo new >fresh/next
	mv fresh/next fresh/replaced
	holds /mnt/data/$1/fresh/rewritten longer
	holds /mnt/data/$1/fresh/replaced new
}

silly_renames() { awk '$1 == "events:" { n += $23 } END { print n }' /proc/self/mountstats; }

no_silly_renames() {
	local before=$(silly_renames)
	mkdir -m 1777 /mnt/data/$1/files
	cd /mnt/data/$1/files
	for i in 1 2 3 4 5; do
		echo new >$i
		echo again >$i
		mv $i moved$i
	done
	mv moved1 moved2
	rm moved*
	test "$(silly_renames)" = "$before"
	test -z "$(ls -A /srv/nfs$1/files)"

	exec 3>/mnt/other/$1/open
	rm /mnt/other/$1/open
	test "$(silly_renames)" -gt "$before"
	forebay fs ls --sync 0s /$1 | fails grep -F .nfs
}

# A mount without a cluster runs its servers as root, which the NFS server maps to an anonymous user.
squashed_root() {
	mkdir -p /mnt/alone$1
	forebay mount /mnt/worker/$1 /mnt/alone$1 --background
	unpack_tree /mnt/alone$1
	umount /mnt/alone$1
}

# An ACL that denies a user access holds in Forebay, and outlasts an overwrite.
acls() {
	install -d -o forebay /srv/nfs$1/acl
	as forebay sh -c "cd /srv/nfs$1/acl && echo old | tee denied plain && setfacl -m user:daemon:- denied"
	forebay fs ls --sync 0s /$1/acl

	as daemon cat /mnt/data/$1/acl/plain
	fails as daemon cat /mnt/data/$1/acl/denied
	echo new >/mnt/data/$1/acl/denied
	fails as daemon cat /mnt/data/$1/acl/denied
	fails as daemon cat /srv/nfs$1/acl/denied
	as bin cat /srv/nfs$1/acl/denied
}

unsafe_options() {
	install -d -m 777 /srv/nfs3/unsafe
	for client in master worker; do
		mount -m -t nfs -o vers=3,nosharecache,nolock,soft 127.0.0.1:/srv/nfs3/unsafe /mnt/$client/unsafe
	done
	forebay fs mount /unsafe /mnt/master/unsafe

	forebay admin doctor >/tmp/doctor || true
	for word in nolock soft lookupcache; do grep "at /unsafe .*$word" /tmp/doctor; done
	fails grep 'at /4 ' /tmp/doctor
	forebay fs unmount /unsafe
}

# While the server is down, its clients hang in the kernel. Other stores still work.
server_outage() {
	echo cold >/srv/nfs3/fresh/cold
	systemctl stop nfs-server
	fails forebay fs ls --sync 0s --timeout 3s /3/fresh
	echo local >/mnt/data/local
	holds /var/lib/forebay/under/local local
	await prints /mnt/master/4 forebay admin doctor

	systemctl start nfs-server
	await prints cold forebay fs ls --sync 0s /3/fresh
	for v in 3 4; do await cp /etc/hostname /mnt/data/$v/after; done
	holds /mnt/data/3/fresh/cold cold
}

# The steps of TestGuestSystemd. The namespace is mounted in four ways, each at /mnt/NAME.
managed=(unit fstab automount)
all=("${managed[@]}" login)
under=/var/lib/forebay/under

# daemon_of NAME prints the PID of a mount's daemon.
daemon_of() { pgrep -f -- "--restart=false.* /mnt/$1\$|/mnt/$1 .*--restart=false"; }
property() { systemctl show --value -p "$2" "$1"; }

servers() {
	uname -r | grep '^6\.1\.'
	sed -i s/10GiB/2GiB/ /etc/forebay/forebay.yaml # doctor reports a cache that is larger than its disk.
	systemctl enable --now forebay-master forebay-worker
	systemctl start forebay-gateway forebay-job-worker
	for port in 19999 30000 20010; do ready $port; done

	echo hello | forebay fs put - /greeting
	holds $under/greeting hello
	forebay fs cp --verify /greeting /copy
	echo "Authorization: Bearer $(forebay auth token create root)" |
		prints hello curl -fsS -H @- 'http://127.0.0.1:20009/api/v1/files?path=/copy'
	forebay admin doctor
	systemctl stop forebay-gateway forebay-job-worker

	: An ordinary user can use the cluster and start another, but cannot read the state of the servers.
	prints hello as daemon forebay fs cat /greeting
	fails as daemon cat $under/greeting
	systemd-run --unit up --uid daemon -p RuntimeDirectory=up forebay up --dir /run/up --port 21000
	await as daemon forebay --master 127.0.0.1:21000 fs put -f /etc/hostname /up
	holds /run/up/under/up guest
	systemctl stop up
}

mounts() {
	mkdir "${all[@]/#//mnt/}"
	cat >>/etc/fstab <<-END
		127.0.0.1:19998/ /mnt/fstab fuse.forebay _netdev,allow_other 0 0
		127.0.0.1:19998/ /mnt/automount fuse.forebay _netdev,allow_other,x-systemd.automount 0 0
	END
	systemctl enable --now forebay-mount@unit
	systemctl start mnt-fstab.mount mnt-automount.automount

	# systemd ends a login by sending SIGTERM and SIGHUP to all of its processes.
	systemd-run --scope -p SendSIGHUP=yes forebay mount /mnt/login --background --allow-other
	for name in "${all[@]}"; do holds /mnt/$name/greeting hello; done
}

ordinary_work() {
	unpack_tree /mnt/unit forebay fs free -r /tree
	install -d -o daemon /mnt/unit/home
	as daemon cp -a /tmp/tree/read-only /mnt/unit/home
	as daemon chmod -R u+w /mnt/unit/home
	as daemon rm -r /mnt/unit/home/read-only

	: A file that the servers can write, but do not own.
	install -o daemon -m 666 /etc/hostname $under/foreign
	forebay fs ls --sync 0s /foreign
	as daemon touch /mnt/unit/foreign
}

# The servers' user can read these files, although it cannot list a directory above them.
readable_stores() {
	for dir in home tmp; do
		mkdir -p /$dir/store/{unlisted/public,private}
		echo data | tee /$dir/store/unlisted/{file,public/file}
		chmod 711 /$dir/store/unlisted
		chmod 700 /$dir/store/private

		forebay fs mount /in-$dir /$dir/store --read-only
		ls -l /mnt/unit/in-$dir
		holds /mnt/unit/in-$dir/unlisted/file data
		holds /mnt/unit/in-$dir/unlisted/public/file data
		prints 'Permission denied' ls /mnt/unit/in-$dir/private
		prints /in-$dir/unlisted forebay fs ls -R /in-$dir
		prints "dirs  /in-$dir" forebay fs du /in-$dir
		forebay fs unmount /in-$dir
	done
}

# Linux 6.1 cannot resume a mount, so the supervisor replaces it. No write may land beneath it meanwhile.
killed_daemons() {
	for name in "${all[@]}"; do
		kill -KILL "$(daemon_of $name)"
		timeout 120 bash -c "until echo back >/mnt/$name/after-$name; do :; done 2>/dev/null"
		holds $under/after-$name back
	done
	systemctl is-active forebay-mount@unit mnt-fstab.mount
}

# The application declares no dependency, has no file open, and takes its time to stop.
start_applications() {
	cat >/usr/local/bin/train <<-END
		trap 'sleep 5; for name in ${all[*]}; do echo saved >/mnt/\$name/checkpoint-\$name; done; exit' TERM
		systemd-notify --ready
		sleep infinity &
		wait
	END
	systemd-run --unit train -p Type=notify -p NotifyAccess=all -p KillMode=mixed bash /usr/local/bin/train

	: Another stops before it, with a slow command of Forebay. Its input comes from outside any stopping unit.
	mkfifo /run/input
	systemd-run -p DefaultDependencies=no --slice=-.slice sh -c '{ sleep 5; echo saved; } >/run/input'
	systemd-run -r -p After=train.service -p 'ExecStop=sh -c "exec forebay fs put - /upload </run/input"' true

	: A mount whose masters never come up must not hold up the next boot.
	echo '127.0.0.1:1/ /mnt/never fuse.forebay _netdev,nofail,x-systemd.mount-timeout=infinity 0 0' >>/etc/fstab

	: At the next boot, the master and then the worker are late, and a service writes as soon as it may.
	edit_unit forebay-master '[Service]' ExecStart= 'ExecStart=sh -c "sleep 10; exec forebay master"'
	edit_unit forebay-worker '[Service]' ExecStart= 'ExecStart=sh -c "sleep 20; exec forebay worker"'
	printf '%s\n' '[Unit]' After=remote-fs.target '[Service]' Type=oneshot RemainAfterExit=yes \
		'ExecStart=cp /mnt/fstab/greeting /mnt/unit/early' '[Install]' WantedBy=multi-user.target \
		>/etc/systemd/system/early.service
	systemctl enable early
}

mounts_at_boot() {
	await systemctl is-active multi-user.target
	systemctl stop mnt-never.mount
	journalctl -b | fails grep 'ordering cycle'
	systemctl is-active early
	for name in "${managed[@]}"; do holds /mnt/$name/early hello; done

	rm -rf /etc/systemd/system/forebay-{master,worker}.service.d
	systemctl daemon-reload
}

last_writes() {
	for name in "${all[@]}"; do holds $under/checkpoint-$name saved; done
	holds $under/upload saved
	journalctl -b -1 | fails grep -E 'timed out|Failed unmounting.*mnt'
	rmdir /mnt/login
}

stopped_mounts() {
	systemctl stop forebay-mount@unit mnt-fstab.mount
	fails touch /mnt/unit/lost
	fails touch /mnt/fstab/lost
	mount /mnt/fstab
}

leave_unsent_file() {
	sync
	exec 3>>/mnt/fstab/copy
	echo other | forebay fs put - /other
	forebay fs mv -f /other /copy
	echo unsent >&3
	exec 3>&-
	await grep -q 'preserved locally' /var/tmp/forebay-staging-0/mount.log
}

unsent_file_survives() {
	grep -a unsent /var/tmp/forebay-staging-0/unsent-*copy*
	grep -a 'an earlier FUSE mount has left writes' /var/tmp/forebay-staging-0/mount.log
	for dir in /var/tmp/forebay-staging-0 /var/lib/forebay-mount/unit; do
		prints 'Permission denied' as daemon ls $dir
	done
}

# A crash is restarted, and a configuration error is not.
failures() {
	systemctl kill -s QUIT forebay-worker
	await prints 1 property forebay-worker NRestarts
	ready 30000

	echo 'no_such_key: 1' >>/etc/forebay/forebay.yaml
	for unit in forebay-{gateway,job-worker,mount@other}; do
		systemctl start $unit || true
		await systemctl is-failed $unit
		test "$(property $unit NRestarts)" = 0
	done
	sed -i 's/^no_such_key.*/# edited/' /etc/forebay/forebay.yaml
}

# An upgrade restarts nothing. A removal stops and disables the units. Even a purge keeps the data.
upgrade_and_removal() {
	local master=$(property forebay-master MainPID)
	dpkg -i /share/dist/forebay_*.deb
	test "$(property forebay-master MainPID)" = "$master"
	systemctl is-enabled forebay-master
	grep edited /etc/forebay/forebay.yaml

	systemctl stop mnt-fstab.mount mnt-automount.automount
	dpkg --purge forebay
	await fails pgrep -x forebay
	test -z "$(find /etc/systemd/system -name 'forebay-*')"

	dpkg -i /share/dist/forebay_*.deb
	systemctl start forebay-master forebay-worker
	ready 30000
	prints hello forebay fs cat /greeting
	prints copy forebay job history
}

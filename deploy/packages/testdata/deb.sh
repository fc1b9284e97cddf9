# Installs the deb, runs the commands of its units, and removes it. Runs in ./sandbox.

# systemd is not process 1 here. start imitates it for the settings that select a unit's command,
# user, environment and directories. It does not apply the settings that restrict the process.
setting() {
	{ set +x; } 2>/dev/null # This always runs in a subshell.
	local file=/usr/lib/systemd/system/${1/@*/@}.service
	sed -n "s/^$2=//p" "$file" | sed "s/%i/${1#*@}/g; s/%%/%/g"
}
start() {
	local user dir
	user=$(setting "$1" User)
	for dir in $(setting "$1" StateDirectory); do
		install -d -o "${user:-root}" -g "${user:-root}" -m "$(setting "$1" StateDirectoryMode)" "/var/lib/$dir"
	done
	(
		export $(setting "$1" Environment)
		dir=$(setting "$1" WorkingDirectory) && cd "${dir:-/}"
		ulimit -c 0
		as="setpriv --reuid ${user:-root} --regid ${user:-root} --init-groups --no-new-privs"
		before=$(setting "$1" ExecStartPre | sed 's/^-//')
		eval "$as ${before:-true}"
		eval "exec $as $(setting "$1" ExecStart)"
	) &
	pids[$1]=$!
	(export MAINPID=$! $(setting "$1" Environment) && eval "$(setting "$1" ExecStartPost | sed 's/\$\$/$/g')")
}
stop() { kill "${pids[$1]}" && wait "${pids[$1]}"; }
status_of() { status=0 && wait "${pids[$1]}" || status=$?; }
ready() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null "http://127.0.0.1:$1/readyz"; }
declare -A pids

rm -f /etc/dpkg/dpkg.cfg.d/* # Images of containers exclude manual pages.
dpkg -i /run/test/dist/forebay_*.deb
forebay --version | grep -F "$(cat /run/test/version)"
getent passwd forebay
systemd-analyze verify --recursive-errors=no forebay-{master,worker,gateway,job-worker,mount@data}.service 2>&1 | tee /run/verify
test ! -s /run/verify
for role in master worker gateway job-worker; do
	systemd-analyze security --offline=true --threshold=25 /usr/lib/systemd/system/forebay-$role.service | tail -1
done
man forebay-job-submit | tr -s ' \n' ' ' | grep -F '* and ? match'
bash -c '. /usr/share/bash-completion/completions/forebay && complete -p forebay'
test -s /usr/share/zsh/vendor-completions/_forebay
test -s /usr/share/fish/vendor_completions.d/forebay.fish

: The services work with the packaged configuration.
start forebay-master
ready 19999
start forebay-worker
ready 30000
start forebay-gateway
ready 20010
start forebay-job-worker
head -c 3000000 /dev/urandom >/run/data
forebay fs put /run/data /data
forebay fs cat /data | cmp - /run/data
cmp /var/lib/forebay/under/data /run/data
forebay job submit copy /data /copy --watch
echo "Authorization: Bearer $(forebay auth token create root)" | curl -fsS -H @- 'http://127.0.0.1:20009/api/v1/files?path=/copy' |
	cmp - /run/data
forebay admin doctor

: An ordinary user can use the cluster, but cannot read the state of the servers.
as_user=(setpriv --reuid daemon --regid daemon --clear-groups)
forebay fs mkdir /scratch
forebay fs chmod 1777 /scratch
"${as_user[@]}" forebay fs put /run/data /scratch/mine
"${as_user[@]}" forebay fs cat /scratch/mine | cmp - /run/data
"${as_user[@]}" test ! -r /var/lib/forebay/under/data

: The packaged configuration does not disturb forebay up.
install -d -o daemon /run/up
"${as_user[@]}" forebay up --dir /run/up --port 21000 &
pids[up]=$!
until "${as_user[@]}" forebay --master 127.0.0.1:21000 fs put -f /run/data /up; do kill -0 $! && sleep 0.1 || exit 1; done
cmp /run/up/under/up /run/data
stop up

if [ -w /dev/fuse ]; then
	start forebay-mount@data
	"${as_user[@]}" cmp /mnt/data/scratch/mine /run/data
	echo hello >/mnt/data/greeting
	stop forebay-mount@data
	test ! -e /mnt/data/greeting
	mount -t fuse.forebay 127.0.0.1:19998/ /mnt/data -o ro
	grep hello /mnt/data/greeting
	umount /mnt/data
else
	echo "SKIPPED: the FUSE mounts, because there is no /dev/fuse"
fi

: A crash is restarted, and a configuration error is not.
kill -QUIT "${pids[forebay-job-worker]}"
status_of forebay-job-worker
test $status != 0
test $status != "$(setting forebay-job-worker RestartPreventExitStatus)"
for unit in forebay-{gateway,worker,master}; do stop $unit; done
cp /etc/forebay/forebay.yaml /run/good.yaml
echo 'no_such_key: 1' >>/etc/forebay/forebay.yaml
for unit in forebay-{master,worker,gateway,job-worker,mount@data}; do
	start $unit || true
	status_of $unit
	test $status = "$(setting $unit RestartPreventExitStatus)"
done

: An upgrade keeps the configuration and the enabled units. A removal disables the units.
{ cat /run/good.yaml && echo '# edited'; } >/etc/forebay/forebay.yaml
systemctl enable forebay-master forebay-mount@data
dpkg -i /run/test/dist/forebay_*.deb
test -L /etc/systemd/system/multi-user.target.wants/forebay-master.service
dpkg --remove forebay
grep edited /etc/forebay/forebay.yaml
test ! -e /usr/bin/forebay
test -z "$(find /etc/systemd/system -name 'forebay-*')"

: Even a purge keeps the data.
dpkg --purge forebay
dpkg -i /run/test/dist/forebay_*.deb
start forebay-master
ready 19999
start forebay-worker
ready 30000
forebay fs cat /data | cmp - /run/data
forebay job history | grep copy

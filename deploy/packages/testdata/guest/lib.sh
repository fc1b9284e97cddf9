# Functions for the scripts beside this one. The guest's agent defines await and fails.

# as USER COMMAND... runs a command as another user.
as() { setpriv --reuid "$1" --regid "$1" --clear-groups env USER="$1" "${@:2}"; }

# holds FILE TEXT checks the content of a file.
holds() { test "$(<"$1")" = "$2"; }

# prints TEXT COMMAND... checks the output of a command, which may fail.
prints() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

ready() { await curl -fs -o /dev/null "http://127.0.0.1:$1/readyz"; }

# edit_unit UNIT LINE... is like systemctl edit.
edit_unit() {
	mkdir -p "/etc/systemd/system/$1.service.d"
	printf '%s\n' "${@:2}" >>"/etc/systemd/system/$1.service.d/override.conf"
}

# unpack_tree DIR [COMMAND...] unpacks an archive with several owners and restrictive modes twice. It runs
# the command, and then compares and removes the tree.
unpack_tree() {
	if [ ! -e /tmp/tree.tar ]; then
		mkdir -p /tmp/tree/{read-only,closed}
		for file in plain secret read-only/file closed/file; do echo $file >/tmp/tree/$file; done
		ln -s ../plain /tmp/tree/read-only/link
		chown -R daemon:daemon /tmp/tree/read-only
		chown 4321:4321 /tmp/tree/plain
		chmod 555 /tmp/tree/read-only
		chmod 0 /tmp/tree/{secret,closed}
		tar -C /tmp -cf /tmp/tree.tar tree
	fi

	tar -C "$1" -xf /tmp/tree.tar
	tar -C "$1" -xf /tmp/tree.tar
	"${@:2}"
	echo 1 >/proc/sys/vm/drop_caches
	tar -C "$1" --compare -f /tmp/tree.tar
	rm -r "$1/tree"
}

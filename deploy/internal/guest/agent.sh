# Runs the host's scripts in the guest. The host puts each in /share/jobs, and sends its name through a serial port.

# await COMMAND... repeats a command until it succeeds, for up to AWAIT seconds of the guest's clock.
await() {
	local - end=$((SECONDS + ${AWAIT:-120}))
	set +x
	until "$@"; do
		((SECONDS < end)) || { echo "timed out waiting for: $*" >&2 && return 1; }
		sleep 1
	done
}

# fails COMMAND... succeeds if the command fails. Unlike "! COMMAND", it stops a script otherwise.
fails() { ! "$@"; }

export -f await fails

exec </dev/ttyS1
stty -echo
: >/share/jobs/ready
while read -r name; do
	job=/share/jobs/$name
	(
		bash -e -o pipefail "$job" </dev/null >"$job.out" 2>&1
		echo $? >"$job.status"
	) &
done

# Functions for the installers in this folder. An installer keeps what is already installed, and
# fails if it cannot provide everything.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

fail() {
	echo "$0: $*" >&2
	exit 1
}

# need PROGRAM... fails unless the programs are on the PATH.
need() {
	for program; do
		command -v "$program" >/dev/null || fail "$program is missing: install it, and try again"
	done
}

# debian PACKAGE... installs Debian packages.
debian() {
	[[ $(dpkg-query -W -f '${db:Status-Status}\n' "$@" 2>&1 | sort -u) == installed ]] && return
	{ apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"; } >/dev/null ||
		fail "cannot install $*: that needs apt-get and root"
}

# conda DIR PACKAGE... installs packages from conda-forge in DIR.
conda() {
	local prefix=$1
	shift
	[[ $(cat "$prefix/installed" 2>/dev/null) == "$*" ]] && return
	need micromamba
	micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$@"
	echo "$*" >"$prefix/installed"
}

# pip DIR ARGUMENT... installs Python packages in the environment DIR, which it creates if necessary.
pip() {
	local prefix=$1
	shift
	[[ -x $prefix/bin/python ]] || { need python3 && python3 -m venv "$prefix"; }
	PIP_ROOT_USER_ACTION=ignore "$prefix/bin/python" -m pip install --quiet --disable-pip-version-check "$@"
}

# jars DIR GROUP:NAME:VERSION... copies jars from Maven Central to DIR.
jars() {
	local to=$1 name version
	shift
	need java mvn
	for artifact; do
		IFS=: read -r _ name version <<<"$artifact"
		[[ -f $to/$name-$version.jar ]] || mvn --batch-mode --quiet \
			org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy -Dartifact="$artifact" -DoutputDirectory="$to"
	done
}

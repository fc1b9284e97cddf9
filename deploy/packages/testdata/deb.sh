# Installs the deb, and checks its files. Runs in ./sandbox. The scripts in ./guest run its units.

rm -f /etc/dpkg/dpkg.cfg.d/* # Images of containers exclude manual pages.
dpkg -i /run/test/dist/forebay_*.deb
forebay --version | grep -F "$(cat /run/test/version)"
getent passwd forebay
systemd-analyze verify --recursive-errors=no forebay-{master,worker,gateway,job-worker,shutdown,mount@data}.service 2>&1 | tee /run/verify
test ! -s /run/verify
for role in master worker gateway job-worker; do
	systemd-analyze security --offline=true --threshold=25 /usr/lib/systemd/system/forebay-$role.service | tail -1
done
man forebay-job-submit | tr -s ' \n' ' ' | grep -F '* and ? match'
bash -c '. /usr/share/bash-completion/completions/forebay && complete -p forebay'
test -s /usr/share/zsh/vendor-completions/_forebay
test -s /usr/share/fish/vendor_completions.d/forebay.fish
dpkg --purge forebay
test ! -e /usr/bin/forebay

"""Usage: swift_server.py DIR PORT PORT PORT PORT MEMCACHED [KEYSTONE]

Runs the proxy, account, container and object servers of OpenStack Swift in one process, on those ports. With the URL of a
Keystone, the proxy accepts its tokens besides those of TempAuth.
"""
import os
import sys

import eventlet

root, ports, memcached, keystone = sys.argv[1], [int(p) for p in sys.argv[2:6]], sys.argv[6], sys.argv[7:]
os.makedirs(f"{root}/disks/d", exist_ok=True)
with open(f"{root}/swift.conf", "w") as f:
    f.write("[swift-hash]\nswift_hash_path_suffix = test\n")

from swift.common import utils

utils.SWIFT_CONF_FILE = f"{root}/swift.conf"  # before the other modules read it

eventlet.hubs.use_hub(utils.get_hub())
utils.eventlet_monkey_patch()

from swift.common import wsgi
from swift.common.ring import RingBuilder

COMMON = f"[DEFAULT]\nswift_dir = {root}\ndevices = {root}/disks\nmount_check = false\nfallocate_reserve = 0\n"
KEYSTONE = """
[filter:authtoken]
paste.filter_factory = keystonemiddleware.auth_token:filter_factory
auth_url = {0}
www_authenticate_uri = {0}
auth_type = password
username = admin
password = secret
project_name = admin
user_domain_id = default
project_domain_id = default
interface = public
delay_auth_decision = true
[filter:keystoneauth]
use = egg:swift#keystoneauth
reseller_prefix = KEY
operator_roles = admin
"""
filters = ["catch_errors", "gatekeeper", "memcache", "listing_formats", "tempauth", "copy", "slo", "dlo", "versioned_writes", "symlink"]
settings = {"memcache": f"memcache_servers = {memcached}", "tempauth": "user_test_tester = secret .admin"}
proxy = "".join(f"[filter:{name}]\nuse = egg:swift#{name}\n{settings.get(name, '')}\n" for name in filters)
if keystone:
    filters[4:4] = ["authtoken", "keystoneauth"]
    proxy += KEYSTONE.format(*keystone)
configs = [f"[pipeline:main]\npipeline = {' '.join(filters)} proxy\n[app:proxy]\nuse = egg:swift#proxy\naccount_autocreate = true\n{proxy}"]
for name, port in zip(["account", "container", "object"], ports[1:]):
    configs.append(f"[pipeline:main]\npipeline = server\n[app:server]\nuse = egg:swift#{name}\n")
    ring = RingBuilder(4, 1, 0)
    ring.add_dev({"region": 1, "zone": 1, "ip": "127.0.0.1", "port": port, "device": "d", "weight": 1,
                  "replication_ip": "127.0.0.1", "replication_port": port})
    ring.rebalance()
    ring.get_ring().save(f"{root}/{name}.ring.gz")

pool = eventlet.GreenPool()
for port, config in reversed(list(zip(ports, configs))):
    with open(f"{root}/{port}.conf", "w") as f:
        f.write(COMMON + config)
    app = wsgi.loadapp(f"{root}/{port}.conf")
    listener = eventlet.listen(("127.0.0.1", port))
    listener.setsockopt(6, 1, 1)  # TCP_NODELAY, as Swift's own start-up sets it
    pool.spawn(eventlet.wsgi.server, listener, app, protocol=wsgi.SwiftHttpProtocol, log_output=False,
               capitalize_response_headers=False)
pool.waitall()

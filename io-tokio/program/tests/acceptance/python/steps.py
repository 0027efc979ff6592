"""Shared code of the test programs. A step is a function of a list of client URLs.

Usage: CLIENT_round.py URL,URL,... STEP... It prints the name of each successful step, and raises
an exception at the first other one. A line `? kill 0` or `? start 0` asks the reader to kill or
start a member; the answer is a line `done`. With TLS, the variables CA_FILE, CERT_FILE and
KEY_FILE name the files; with authentication, USER_NAME and USER_PASSWORD are set.
"""

import os
import sys
from urllib.parse import urlsplit

# Seconds after which a step gives up waiting. It only ends hangs.
DEADLINE = 180


def ask(request):
    print("?", request, flush=True)
    assert sys.stdin.readline() == "done\n", request


def host_and_port(url):
    parts = urlsplit(url)
    return parts.hostname, parts.port


def tls_files():
    """Returns the TLS options of etcd3 and etcd3gw; none without TLS."""
    if "CA_FILE" not in os.environ:
        return {}
    names = {"ca_cert": "CA_FILE", "cert_cert": "CERT_FILE", "cert_key": "KEY_FILE"}
    return {name: os.environ[variable] for name, variable in names.items()}


def user():
    """Returns user name and password; None without authentication."""
    return os.environ.get("USER_NAME"), os.environ.get("USER_PASSWORD")


def run(steps):
    """Runs the steps named on the command line. Steps are functions by name."""
    urls = sys.argv[1].split(",")
    for name in sys.argv[2:]:
        steps[name](urls)
        print(name, flush=True)

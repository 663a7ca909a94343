#!/bin/sh
# symbolic.sh - runs scripts/quickstart with a system libh2o that is linked with -Bsymbolic-functions, as Ubuntu's is.
#
# It installs that library in /usr/local, so run it only with `scripts/test symbolic`, which provides a temporary system.
set -eu
[ -e /run/host-network ] || { echo "symbolic.sh: run this test with scripts/test symbolic" >&2; exit 2; }
scripts/install-packages --no-tests
h2o=$(scripts/build-h2o)
sudo cc -shared -o /usr/local/lib/libh2o.so.0.13 -Wl,-soname,libh2o.so.0.13,-Bsymbolic-functions \
    -Wl,--whole-archive "$h2o/lib/libh2o.a" -Wl,--no-whole-archive -luv -lssl -lcrypto -lz
sudo ln -s libh2o.so.0.13 /usr/local/lib/libh2o.so
sudo cp -r "$h2o/include/." /usr/local/include
sudo ldconfig
rm -r "$h2o"

scripts/quickstart --once
if ldd build/trilithd | grep libh2o; then exit 1; fi
# Check that configure finds the system's libh2o, and rejects it because of -Bsymbolic-functions.
mkdir build-system
cd build-system
../configure -q 2>&1 | grep -e -Bsymbolic-functions

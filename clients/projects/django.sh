# Django's tests are in its source distribution. It needs Python 3.12 (PYTHON).
version=6.1.4
install_from pypi "Django==$version" 'psycopg[binary]==3.3.11' psycopg-pool==3.3.3 pip setuptools
if [[ ! -d $packages/tests ]]; then
    pip download --quiet --no-deps --no-binary Django --no-build-isolation --dest "$packages" "Django==$version"
    tar xf "$packages/django-$version.tar.gz" -C "$packages" --strip-components 1 "django-$version/tests"
fi
cp "$here/django_settings.py" "$packages/tests"

# A run leaves a folder `cache` in its working directory. The next one would take it for the tests of that name, and find none.
tests() { env -C "$(mktemp -d)" python "$packages/tests/runtests.py" --settings django_settings --noinput --parallel 1 "$@"; }

# Wagtail: a new site runs its migrations, serves its first page, and finds it with full text search.
set -euo pipefail

wagtail start shop .
cat >shop/settings/local.py <<END
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "$PGDATABASE"}}
END
echo 'INSTALLED_APPS = list(dict.fromkeys([*INSTALLED_APPS, "django.contrib.postgres"]))' >>shop/settings/dev.py
python manage.py migrate -v 0
python manage.py update_index
python manage.py shell -c '
from django.contrib.auth.models import User
from django.test import Client
from wagtail.models import Page
client = Client()
assert b"Welcome" in client.get("/").content
assert [page.title for page in Page.objects.search("homes")] == ["Home"]
client.force_login(User.objects.create_superuser("root"))
for url in ["/admin/", "/admin/pages/3/edit/", "/admin/pages/search/?q=ho", "/admin/reports/site-history/"]:
    assert client.get(url).status_code == 200, url
'

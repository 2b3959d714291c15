"""Django: migrates its contrib apps up and down, serves the admin site, and uses django.contrib.postgres."""

import io
import os
import time

import django
from django.conf import settings

APPS = ["admin", "auth", "contenttypes", "sessions", "sites", "flatpages", "redirects"]
MIDDLEWARE = ["sessions.middleware.Session", "auth.middleware.Authentication", "messages.middleware.Message"]
settings.configure(
    SECRET_KEY="test", SITE_ID=1, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], STATIC_URL="/static/",
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=[f"django.contrib.{app}" for app in [*APPS, "messages", "postgres"]],
    MIDDLEWARE=[f"django.contrib.{name}Middleware" for name in MIDDLEWARE],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True,
                "OPTIONS": {"context_processors": ["django.contrib.auth.context_processors.auth"]}}],
)
django.setup()

from django.contrib import admin
from django.contrib.auth.models import Group, User
from django.contrib.postgres.search import SearchVector
from django.core.management import call_command
from django.db.models import Count
from django.test import Client
from django.urls import path

urlpatterns = [path("admin/", admin.site.urls)]
start = time.monotonic()
call_command("migrate", verbosity=0)
print(f"migrate: {time.monotonic() - start:.3f} s")

client = Client()
client.force_login(User.objects.create_superuser("root"))
assert client.post("/admin/auth/group/add/", {"name": "running editors"}).status_code == 302
group = Group.objects.annotate(words=SearchVector("name", config="english")).get(words="editor")
group.user_set.set(User.objects.bulk_create(User(username=f"user{number}") for number in range(30)))
assert b"user17" in client.get("/admin/auth/user/?q=ER17").content
assert [found.users for found in Group.objects.annotate(users=Count("user")).iterator()] == [30]
call_command("inspectdb", stdout=(models := io.StringIO()))
assert "models.ForeignKey(AuthUser" in models.getvalue()
call_command("flush", interactive=False)
for app in APPS:
    call_command("migrate", app, "zero", verbosity=0)
assert django.db.connection.introspection.table_names() == ["django_migrations"]

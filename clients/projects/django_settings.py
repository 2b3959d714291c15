"""Settings for Django's tests, and a runner that writes the result of each test to the file RESULTS."""

import os
import re
import unittest

from django.test.runner import DiscoverRunner

DATABASES = {alias: {"ENGINE": "django.db.backends.postgresql", "NAME": f"django_{alias}"} for alias in ["default", "other"]}
SECRET_KEY = "test"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
USE_TZ = False
TEST_RUNNER = "django_settings.Runner"


def write(*fields):
    with open(os.environ["RESULTS"], "a") as file:
        print(*fields, sep="\t", file=file)


class Result(unittest.TextTestResult):
    def addSuccess(self, test):
        super().addSuccess(test)
        write("passed", test.id(), test.id())

    def stopTestRun(self):
        for result, tests in [("skipped", self.skipped), ("failed", self.errors + self.failures)]:
            for name in sorted({getattr(test, "test_case", test).id() for test, _ in tests}):
                # A failure outside of a test has a name such as `setUpClass (module.Class)`.
                write(result, re.sub(r".*\((.*)\)", r"\1", name), name)
        write("end")


class Runner(DiscoverRunner):
    def get_resultclass(self):
        return Result

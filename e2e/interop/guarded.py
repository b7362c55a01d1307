"""The application of package bypass, in Django.

Usage: python guarded.py HOST:PORT, or gunicorn guarded:application, with the endpoints' patterns in ENDPOINTS.
"""

import logging
import os
import sys
from collections.abc import Callable
from urllib.parse import quote

from django.conf import settings
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path, re_path
from django.views import View


def guarded(name: str) -> Callable[..., HttpResponse]:
    """Returns a function view, which serves every method."""
    return lambda *_: HttpResponse("secret", headers={"X-Guarded": name})


def endpoint(pattern: str) -> Callable[..., HttpResponse]:
    """Returns a function view that reports how Django has read the request."""
    return lambda request, value="": HttpResponse(headers={"X-Endpoint": f"{request.method} {pattern} {quote(value, safe='')}"})


class Export(View):
    def get(self, request: HttpRequest) -> HttpResponse:
        return guarded("export")(request)


def dashboard(request: HttpRequest) -> HttpResponse:
    host = request.get_host().lower().partition(":")[0].rstrip(".")
    return guarded("host")(request) if host == "admin.test" else HttpResponse("public")


def close_connection(respond: Callable[[HttpRequest], HttpResponse]) -> Callable[[HttpRequest], HttpResponse]:
    """The development server takes 40 ms for each request on a reused connection."""

    def middleware(request: HttpRequest) -> HttpResponse:
        response = respond(request)
        del response["Content-Length"]  # without it, the server closes the connection
        return response

    return middleware


urlpatterns = [
    *(path(pattern[1:].replace("{id}", "<value>"), endpoint(pattern)) for pattern in os.environ["ENDPOINTS"].split()),
    re_path(r"^private(?:/|$)", guarded("private")),
    re_path(r"^strict(?:/|$)", guarded("strict")),
    path("export", Export.as_view()),
    re_path(r"^api/admin(?:/|$)", guarded("admin")),
    re_path(r"^users/spent(?:/|$)", guarded("spent")),
    re_path(r"^orgs/[^/]+/report(?:/|$)", guarded("report")),
    re_path(r"^shops/[^/]+/items/spent(?:/|$)", guarded("item")),
    re_path(r"^tenants/b(?:/|$)", guarded("tenant")),
    path("dashboard", dashboard),
    re_path("", lambda _: HttpResponse("public")),
]

logging.disable(logging.WARNING)  # each 404 is a warning
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="for-this-test", LOGGING_CONFIG=None)
if __name__ == "__main__":
    settings.MIDDLEWARE = [f"{__name__}.close_connection"]
    execute_from_command_line([sys.argv[0], "runserver", "--noreload", sys.argv[1]])
else:
    application = get_wsgi_application()

# SPDX-License-Identifier: Apache-2.0
# Django's stock admin, and views that use its ORM.
import sys

from django.contrib import admin
from django.contrib.auth.models import Group, Permission
from django.db import transaction
from django.http import HttpResponse, HttpResponseServerError
from django.urls import path


def read(_request):
    return HttpResponse(", ".join(g.name for g in Group.objects.order_by("-pk")[:10]))


def iterate(_request):
    # Outside a transaction, iterator() opens a cursor WITH HOLD.
    return HttpResponse(", ".join(p.codename for p in Permission.objects.iterator()))


def write(request):
    Group(name=request.GET["key"]).save()
    return HttpResponse()


def write_in_transaction(request):
    with transaction.atomic():
        Group.objects.create(name=request.GET["key"]).permissions.set(Permission.objects.all()[:3])
    return HttpResponse()


def handler500(_request):
    return HttpResponseServerError(repr(sys.exception()))


urlpatterns = [
    path("admin/", admin.site.urls),
    path("read", read),
    path("iterate", iterate),
    path("write", write),
    path("transaction", write_in_transaction),
]

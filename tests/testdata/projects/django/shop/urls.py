import hashlib
from pathlib import Path

from django.core.files.base import ContentFile
from django.core.files.storage import default_storage
from django.http import FileResponse, HttpRequest, HttpResponse, JsonResponse
from django.urls import path

from shop import release
from shop.models import Upload


def version(request: HttpRequest) -> HttpResponse:
    if release.DEFECT == "errors":
        raise KeyError("no such setting")
    in_file = Path("shop/release.py").read_text().split('"')[1]
    return JsonResponse({"loaded": release.VERSION, "file": in_file, "env": Path(".env").read_text()})


def media(request: HttpRequest, name: str) -> HttpResponse:
    if request.method == "GET":
        return FileResponse(default_storage.open(name))
    default_storage.save(name, ContentFile(request.body))
    Upload.objects.create(name=name, digest=hashlib.sha256(request.body).hexdigest())
    return HttpResponse(status=201)


urlpatterns = [path("", version), path("media/<name>", media)]

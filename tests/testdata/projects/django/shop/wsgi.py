import os

from django.core.wsgi import get_wsgi_application

from shop import release

if release.DEFECT == "import":
    import missing_module  # noqa: F401

os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
application = get_wsgi_application()

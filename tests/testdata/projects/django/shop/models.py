from django.db import models


class Upload(models.Model):
    name = models.TextField(primary_key=True)
    digest = models.TextField()

from django.db import migrations, models


class Migration(migrations.Migration):
    operations = [
        migrations.CreateModel("Upload", [("name", models.TextField(primary_key=True)), ("digest", models.TextField())])
    ]

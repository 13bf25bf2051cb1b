"""Writes libreoffice.pdf into the current folder. Needs python-docx and LibreOffice."""

import pathlib
import subprocess
import tempfile

import docx

document = docx.Document()
document.sections[0].header.paragraphs[0].text = "Acme kitchen manual"
document.add_heading("1 Kettles", 1)
document.add_paragraph("Read about\nCleaning\nbelow.\n# is no heading.")
document.add_heading("1.1 Cleaning", 2)
document.add_paragraph("Use vinegar.")
document.add_paragraph("Rinse twice.").paragraph_format.page_break_before = True
document.add_heading("2 Ovens", 1).paragraph_format.page_break_before = True
document.add_paragraph("Let it cool.")
with tempfile.TemporaryDirectory() as folder:
    source = pathlib.Path(folder, "libreoffice.docx")
    document.save(source)
    subprocess.run(["soffice", "--headless", "--convert-to", "pdf", source], check=True)

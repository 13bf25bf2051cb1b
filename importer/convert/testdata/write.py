"""Writes the files of this folder with real programs. The text that each must yield is beside it.

It needs pandoc and LibreOffice, and from PyPI python-docx, python-pptx, openpyxl, XlsxWriter and
EbookLib. The present files come from pandoc 2.17, LibreOffice 7.4, python-docx 1.2.0, python-pptx
1.0.2, openpyxl 3.1.5, XlsxWriter 3.3.7 and EbookLib 0.20.
"""

import datetime
import os
import shutil
import subprocess
import tempfile

import docx
import openpyxl
import pptx
import xlsxwriter
from ebooklib import epub

CONTRACT = """
# Rent

The rent is [900]{.deletion author=A date=2026-01-01T00:00:00Z}[950]{.insertion author=A date=2026-01-01T00:00:00Z}
euros[^1] a month[Too low?]{.comment-start id=0 author=A}[]{.comment-end id=0}, see
[the index](https://example.com).

[^1]: Without heating.

## Duties

4. Sweep the stairs.
    a. In summer.
    b. In winter.
5. Lock the door.

\\# 7 is the flat.

| Room | Size |
|------|------|
| Hall | 12   |
"""

TALK = """
# Growth

- It is $x^2$ a year.

::: notes
Speak slowly.
:::

# Costs

| Year | Sum |
|------|-----|
| 2026 | 12  |
"""


def pandoc(text, name, *flags):
    subprocess.run(["pandoc", "-o", name, *flags], input=text, text=True, check=True)


def libreoffice(source, name):
    with tempfile.TemporaryDirectory() as folder:
        extension = name.split(".")[1]
        subprocess.run(["soffice", f"-env:UserInstallation=file://{folder}/profile", "--headless", "--convert-to", extension,
                        "--outdir", folder, source], check=True)
        shutil.move(f"{folder}/{source.split('.')[0]}.{extension}", name)


def python_docx():
    d = docx.Document()
    d.sections[0].header.paragraphs[0].text = "Running head"
    d.styles.add_style("Chapter", 1).base_style = d.styles["Heading 1"]
    d.styles.add_style("Secret", 2).font.hidden = True
    d.add_paragraph("Prices", "Chapter")
    p = d.add_paragraph("A ticket costs")
    p.add_run(" too much,").font.hidden = True
    p.add_run(" really,", "Secret")
    p.add_run("\t5 euros.\nChildren are free.").font.hidden = False
    for text in "Pay.", "Enter.":
        d.add_paragraph(text, "List Number")
    d.add_paragraph("No dogs.", "List Bullet")
    table = d.add_table(3, 3)
    table.cell(0, 0).merge(table.cell(0, 1)).text = "Day"
    table.cell(1, 0).merge(table.cell(2, 0)).text = "Monday"
    for row, column, text in (0, 2, "Hours"), (1, 1, "early"), (1, 2, "8|12"), (2, 1, "late"):
        table.cell(row, column).text = text
    table.cell(2, 2).add_table(1, 1).cell(0, 0).text = "14 to 18"
    d.save("python-docx.docx")


def python_pptx():
    talk = pptx.Presentation()
    for title in "Second", "Hidden", "First":
        slide = talk.slides.add_slide(talk.slide_layouts[5])
        slide.shapes.add_group_shape().shapes.add_textbox(0, 0, 10**6, 10**6).text = f"In a group of {title.lower()}"
        slide.shapes.title.text = title
        slide.shapes._spTree.append(slide.shapes.title._element)
    slide.notes_slide.notes_text_frame.text = "Greet them."
    talk.slides[1]._element.set("show", "0")
    order = talk.slides._sldIdLst
    order.insert(0, order[2])
    talk.save("python-pptx.pptx")


def workbooks():
    book = openpyxl.Workbook()
    sheet = book.active
    sheet.title = "Shops"
    sheet.append(["Zip", "Share", None, "Opened", "Margin", "Twice"])
    sheet.append([2134, 0.25, None, datetime.date(2026, 3, 4), 7, "=B2*2"])
    sheet.append([])
    sheet.append(["filtered", 0])
    sheet["A2"].number_format, sheet["B2"].number_format, sheet["D2"].number_format = "00000", "0%", "mm-dd-yy"
    sheet.row_dimensions[4].hidden = sheet.column_dimensions["E"].hidden = True
    book.create_sheet("Salaries").append(["secret"])
    book["Salaries"].sheet_state = "hidden"
    book.save("openpyxl.xlsx")
    with xlsxwriter.Workbook("xlsxwriter.xlsx") as book:
        sheet = book.add_worksheet("Sums")
        sheet.write_column(0, 0, ["Amount", 4, 6])
        sheet.write_formula(3, 0, "=SUM(A2:A3)", book.add_format({"num_format": "0.00 €"}))
        sheet.write_formula(4, 0, "=A2*A3", None, 24)


def ebooklib():
    book = epub.EpubBook()
    book.set_identifier("1")
    book.set_title("Bees")
    chapters = [epub.EpubHtml(title="file name", file_name=name, content=content) for name, content in [
        ("b one.xhtml", '<h1>Queens</h1><script src="a.js"></script><p>She lays eggs &amp; &lt;rules&gt;.</p>'),
        ("a.xhtml", "<h1>Drones</h1><style>p > b {}</style><p>They do not sting.</p>")]]
    for item in *chapters, epub.EpubNcx(), epub.EpubNav():
        book.add_item(item)
    book.toc, book.spine = chapters, ["nav", *chapters]
    epub.write_epub("ebooklib.epub", book)


os.chdir(os.path.dirname(os.path.abspath(__file__)))
pandoc(CONTRACT, "pandoc.docx", "--toc")
pandoc(TALK, "pandoc.pptx")
pandoc("# Hives\n\nThey are warm[^1].\n\n[^1]: About 35 degrees.", "pandoc.epub", "--toc", "--metadata", "title=Bees")
python_docx()
python_pptx()
workbooks()
ebooklib()
libreoffice("pandoc.docx", "libreoffice-changes.odt")
libreoffice("python-docx.docx", "libreoffice-styles.odt")
libreoffice("libreoffice-changes.odt", "libreoffice.docx")
libreoffice("python-pptx.pptx", "libreoffice.pptx")
libreoffice("openpyxl.xlsx", "libreoffice.xlsx")

"""Hooks with which MkDocs builds the manual; see mkdocs.yml.

The pages are written in GitHub's Markdown, whose lists and code blocks MkDocs' own parser reads
differently. So markdown-it renders everything but the headings, from which MkDocs makes the tables
of contents. The manual pages, and the files outside docs/ to which pages link, join the site.

A broken link or anchor, or a page that the navigation lacks, is a warning, and fails the build.
"""

import glob
import logging
import os
import re
import shutil
import subprocess

from markdown.extensions import Extension
from markdown.preprocessors import Preprocessor
from markdown_it import MarkdownIt
from mkdocs.structure.files import File
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_name

ROOT = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", ".."))
OTHER_PAGES = ("CONTRIBUTING.md", "examples/README.md")
RELATIVE_LINK = re.compile(r'(<(?:a|img) [^>]*?(?:href|src)=")([^":#]*)(?:#([^"]*))?"')
COMMAND = re.compile(r"(trilith[-\w]*|curl|docker|etcdctl|export|make|pip|sudo|scripts/\S+)\s")

log = logging.getLogger("mkdocs.hooks")
anchors = {}  # the ids in each page, by the path of its source
links = []  # the page, the target's path and the anchor of each link
copies = {}  # the source of each linked file outside docs/, by its path in the site


def colored(code, language):
    return highlight(code, get_lexer_by_name(language), HtmlFormatter(nowrap=True))


def session_line(line):
    """Renders a command or a line of output. Pygments would mistake some output for prompts."""
    if line.startswith("$ "):
        return '<span class="gp">$ </span>' + colored(line[2:], "sh")
    return f'<span class="go">{colored(line, "text")}</span>'


def render_code(renderer, tokens, index, options, env):
    """Highlights a block of code, in the markup that the theme expects."""
    code, language = tokens[index].content, tokens[index].info
    if code.startswith("$ "):
        html = "".join(map(session_line, code.splitlines()))
    else:
        html = colored(code, language or ("sh" if COMMAND.match(code) else "text"))
    return f'<div class="highlight"><pre><code>{html}</code></pre></div>\n'


class CommonMark(Extension):
    def extendMarkdown(self, md):
        md.preprocessors.register(RenderBlocks(md), "commonmark", 28)  # before fenced code


class RenderBlocks(Preprocessor):
    def run(self, lines):
        parser = MarkdownIt().enable("table")
        parser.add_render_rule("fence", render_code)
        parser.add_render_rule("code_block", render_code)
        result, block = [], []
        for token in parser.parse("\n".join(lines)):
            block.append(token)
            if token.level > 0 or token.nesting > 0:
                continue
            if token.type == "heading_close":
                result += [f"{token.markup} {block[1].content}", ""]
            else:
                html = parser.renderer.render(block, parser.options, {})
                result += [self.md.htmlStash.store(html), ""]
            block = []
        return result


def github_anchor(heading, separator):
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def on_config(config):
    config["markdown_extensions"].append(CommonMark())
    config["mdx_configs"]["toc"]["slugify"] = github_anchor
    for collection in (anchors, links, copies):
        collection.clear()


def on_files(files, config):
    pages = {f"source/{path}": path for path in OTHER_PAGES}
    pages["README.md"] = "README.md"  # The repository's README is also the home page.
    for name in glob.glob("*.[18]", root_dir=config["docs_dir"]):
        files.remove(files.get_file_from_path(name))
        pages[f"{name}.md"] = f"docs/{name}"
    for name, path in pages.items():
        file = File(name, config["docs_dir"], config["site_dir"], use_directory_urls=False)
        file.abs_src_path = os.path.join(ROOT, path)
        files.append(file)


def on_nav(nav, files, **_):
    listed = {page.file.src_path for page in nav.pages}
    for file in files.documentation_pages():
        if file.src_path not in listed:
            log.warning(f"mkdocs.yml lacks the page {file.src_path}")


def on_page_markdown(markdown, page, **_):
    """Converts a manual page into headings with one block of HTML between them."""
    if page.file.abs_src_path.endswith(".md"):
        return markdown
    html = subprocess.check_output(["mandoc", "-Thtml", "-Ofragment"], input=markdown, text=True)
    html = html[html.index("<section") : html.rindex("</section>")]
    html = re.sub(r"</?(section|a)\b[^>]*>", "", html)
    parts = re.split(r"(?s)<h\d class=\"(S[hs])\"[^>]*>(.*?)</h\d>", html)
    result = [f"# {page.title}"]
    for kind, title, body in zip(parts[1::3], parts[2::3], parts[3::3]):
        result.append(" ".join(["##" if kind == "Sh" else "###", *title.split()]))
        result.append("<div>" + re.sub(r"\n(?=\s*\n)", "&#10;", body.strip()) + "</div>")
    return "\n\n".join(result)


def on_page_content(html, page, files, **_):
    """Makes the relative links lead to the files of the site."""
    source = page.file.abs_src_path
    places = {file.abs_src_path: file.dest_path for file in files}
    anchors[source] = set(re.findall(r' id="([^"]*)"', html))

    def replace(match):
        tag, path, anchor = match.groups()
        target = os.path.normpath(os.path.join(os.path.dirname(source), path)) if path else source
        links.append((page.file.src_path, target, anchor))
        place = places.get(target)
        if place is None:
            # The suffix makes a browser show the file instead of saving it.
            place = f"source/{os.path.relpath(target, ROOT)}.txt"
            copies[place] = target
        url = os.path.relpath(place, os.path.dirname(page.file.dest_path) or ".")
        return f'{tag}{url}#{anchor}"' if anchor else f'{tag}{url}"'

    return RELATIVE_LINK.sub(replace, html)


def on_post_build(config):
    for page, target, anchor in links:
        if not os.path.isfile(target):
            log.warning(f"{page}: {target} is not a file")
        elif anchor and target in anchors and anchor not in anchors[target]:
            log.warning(f"{page}: {target} has no anchor {anchor}")
    for place, source in copies.items():
        if os.path.isfile(source):
            path = os.path.join(config["site_dir"], place)
            os.makedirs(os.path.dirname(path), exist_ok=True)
            shutil.copyfile(source, path)

/* app.js - the dashboard: shows what the node that has sent it answers under /v1, each second.
 *
 * Keys, values and addresses come from any client. They become text of elements, and never markup.
 */

const REFRESH_MS = 1000;
const STATUS_MS_MAX = 3000;
const ANSWER_MS_MAX = 30000; // above --request-timeout, after which the node answers itself
const BLOCKS_MAX = 12;
const KEYS_MAX = 25;
const BINARY_BYTES_SHOWN = 256;
const DATA_GROUP = 1;
const TOKEN_ITEM = "trilith-token"; // in sessionStorage, which no other origin can read

const $ = id => document.getElementById(id);

// ---- requests ----

class Refusal extends Error {
    constructor(status, error) {
        super(error.message);
        this.status = status;
        this.code = error.code; // undefined if a proxy has responded
        // A proxy's 502 and 504 have no outcome, and the node may have received the request.
        this.isUnknown = error.outcome === "unknown"
            || (error.outcome === undefined && (status === 502 || status === 504));
    }
}

/* The paths are relative, so that a proxy may serve the node below a path of its own. */
async function askWith(token, path, options = {}) {
    const headers = {...options.headers, ...(token && {Authorization: `Bearer ${token}`})};
    const answer = await fetch(`../v1/${path}`,
        {signal: AbortSignal.timeout(ANSWER_MS_MAX), ...options, headers});
    if (answer.ok) return answer;
    const body = await answer.json().catch(() => ({}));
    throw new Refusal(answer.status, body.error ?? {message: `HTTP status ${answer.status}`});
}

async function ask(path, options) {
    try {
        return await askWith(storedToken(), path, options);
    } catch (error) {
        if (error.code === "unauthenticated") showLogin();
        throw error;
    }
}

async function askJson(path, options) {
    return (await ask(path, options)).json();
}

function reasonOf(error) {
    const mayBeDone = "It may have been executed: read again to see.";
    if (!(error instanceof Refusal)) return `This node has not answered. ${mayBeDone}`;
    return `Refused: ${error.message}.${error.isUnknown ? ` ${mayBeDone}` : ""}`;
}

// ---- bytes ----

const encode = text => new TextEncoder().encode(text);
const hex = byte => byte.toString(16).padStart(2, "0");
const percent = bytes => Array.from(bytes, byte => `%${hex(byte)}`).join("");

/* null: the bytes are not UTF-8. */
function textOf(bytes) {
    try {
        return new TextDecoder("utf-8", {fatal: true, ignoreBOM: true}).decode(bytes);
    } catch {
        return null;
    }
}

/* Returns the bytes of a key or value from JSON, which has base64 for bytes that are not UTF-8. */
function bytesOf(text, encoding) {
    return encoding === "base64" ? Uint8Array.from(atob(text), c => c.charCodeAt(0)) : encode(text);
}

const nameOf = bytes => textOf(bytes) ?? `binary ${Array.from(bytes, hex).join(" ")}`;

const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

// ---- elements ----

function setText(element, text) {
    const wanted = String(text ?? "");
    if (element.textContent !== wanted) element.textContent = wanted; // else it is announced again
}

function say(element, kind, text) {
    element.className = kind;
    setText(element, text);
}

/* Gives a list as many elements as there are items. Those that are there stay, with their focus. */
function fill(list, template, items, show) {
    while (list.children.length > items.length) list.lastElementChild.remove();
    items.forEach((item, i) => {
        const isNew = i === list.children.length;
        if (isNew) list.append($(template).content.firstElementChild.cloneNode(true));
        show(list.children[i], item);
    });
}

/* Texts by the data-name of their elements; a term of a list without a value is hidden. */
function setTexts(element, texts) {
    for (const [name, text] of Object.entries(texts)) {
        const field = element.querySelector(`[data-name=${name}]`);
        setText(field, text);
        if (field.tagName === "DD") field.parentElement.hidden = text === undefined;
    }
}

/* Asks the user; Escape is a no. */
function confirmed(question, verb) {
    const dialog = $("dialog");
    setText($("question"), question);
    setText($("yes"), verb);
    dialog.returnValue = "";
    dialog.showModal();
    return new Promise(resolve => {
        dialog.onclose = () => resolve(dialog.returnValue === "yes");
    });
}

// ---- signing in ----

/* A browser that blocks the data of sites throws here, and can still show an open node. */
function storedToken() {
    try {
        return sessionStorage.getItem(TOKEN_ITEM);
    } catch {
        return null;
    }
}

function showLogin() {
    if (!$("login").hidden) return;
    $("login").hidden = false;
    $("sign-out").hidden = true;
    $("token").focus();
    if (storedToken() === null) return;
    sessionStorage.removeItem(TOKEN_ITEM);
    say($("refused"), "bad", "The node no longer accepts the token with which you signed in.");
}

/* Stores the token if the node accepts it. Returns why it was not stored, or "". */
async function storeToken(token) {
    if (!/^trl_[0-9a-f]{64}$/.test(token)) return "A token is trl_ followed by 64 hex digits.";
    try {
        await askWith(token, "status");
    } catch (error) {
        return error.code ? `Refused: ${error.message}.` : "This node does not answer.";
    }
    try {
        sessionStorage.setItem(TOKEN_ITEM, token);
    } catch {
        return "The browser does not let this page store the token. Allow data for this site.";
    }
    return "";
}

/* The page is reloaded, here and at signing out, so that it shows nothing of an earlier token. */
async function signIn(event) {
    event.preventDefault();
    say($("refused"), "bad", ""); // a repeated message is announced again
    const reason = await storeToken($("token").value.trim());
    $("token").value = "";
    if (reason === "") {
        location.reload();
    } else {
        say($("refused"), "bad", reason);
        $("token").focus();
    }
}

function signOut() {
    sessionStorage.removeItem(TOKEN_ITEM);
    location.reload();
}

// ---- the cluster ----

let shownGroup = null; // its number; null: none was chosen yet
let logSeen = "";      // which state of the log is shown
let isAdmin = true;    // until the node has refused to show its log

/* Returns a sentence about the members that lack free space, or "". */
function describeFull(members) {
    return [["disk_full", "Disk full"], ["map_full", "--map-size reached"]].map(([code, label]) => {
        const full = members.filter(({room}) => room === code).map(({address}) => address);
        return full.length === 0 ? "" : `${label} on ${full.join(", ")}. `;
    }).join("");
}

/* What an operator should know first: [kind, sentence]. */
function judge(cluster, status) {
    const {can_lose: canLose, members, groups} = cluster;
    const waitsFor = status.waits_for ? `: ${status.waits_for}` : "";
    if (canLose === null) return ["warn", `This node has no cluster yet${waitsFor}`];
    // can_lose does not count members without free space, although they still vote.
    const full = describeFull(members);
    const hasQuorum = groups.every(group => group.has_quorum)
        && cluster.shards.every(shard => shard.without_quorum.length === 0);
    const isRefusing = canLose < 0 || groups.some(({room}) => room && room !== "ok");
    if (full && hasQuorum && isRefusing) {
        return ["bad", `${full}New data is refused; reads continue.`];
    }
    if (canLose < 0) {
        return ["bad", `No quorum: ${plural(-canLose, "more node")} must answer before all keys `
            + "can be read and written again."];
    }
    if (groups.some(group => !group.has_quorum)) {
        return ["warn", "No leader has a quorum at the moment: requests wait for an election."];
    }
    if (!status.ready) return ["warn", `This node is not ready${waitsFor}`];
    const down = members.filter(member => !member.live).length;
    const up = down === 0 ? "All nodes are up."
        : `${plural(down, "node")} ${down === 1 ? "is" : "are"} down.`;
    if (canLose === 0) return ["warn", `${full}${up} Cannot lose another node.`];
    return [full ? "warn" : "good", `${full}${up} Can lose ${plural(canLose, "more node")}.`];
}

function roleOf(member, group, own) {
    if (!member.live) return "down";
    if (own !== undefined) return own.role;
    if (!group?.leader) return "up";
    if (group.leader === member.address) return "leader";
    if (group.voters.includes(member.address)) return "follower";
    return group.learners.includes(member.address) ? "learner" : "no replica";
}

/* A node knows its own indexes. The leader also knows how far the log of each other node is, and
 * the other nodes what the leader has committed. */
function showNode(element, member, {group, status, isSharded}) {
    const here = status.groups.find(({group: id}) => id === shownGroup);
    const isSelf = member.address === status.address;
    const own = isSelf ? here : undefined;
    const peer = group?.peers?.find(({address, active}) => active && address === member.address);
    const role = roleOf(member, group, own);
    element.className = {leader: "good", down: "bad", candidate: "warn", precandidate: "warn"}[role]
        ?? "";
    setTexts(element, {
        address: member.address,
        role,
        place: (member.shard && isSharded ? ` · shard ${member.shard}` : "")
            + (member.role === "leaving" ? " · leaving" : "") + (isSelf ? " · this node" : ""),
        term: own?.term ?? (peer || role === "leader" ? group.term : undefined),
        last: own?.last ?? peer?.match,
        commit: own?.commit ?? (role === "leader" ? here?.leader_commit : undefined),
        applied: own?.applied,
    });
    element.querySelector("a").href = `${location.protocol}//${member.address}/ui/`;
    const button = element.querySelector("button");
    button.value = member.address;
    button.hidden = role !== "follower" || !group?.leader || !isAdmin;
}

function judgeShard(shard, members) {
    const lost = shard.without_quorum.length, waiting = shard.without_leader.length;
    if (lost > 0) return ["bad", `${plural(lost, "tablet")} without a quorum`];
    if (waiting > 0) return ["warn", `${plural(waiting, "tablet")} without a leader`];
    if (shard.can_lose < 0) {
        const addresses = shard.members.concat(shard.guests);
        const full = describeFull(members.filter(({address}) => addresses.includes(address)));
        return ["bad", full ? `${full}New data is refused` : "Too few replicas are caught up"];
    }
    if (!shard.settled) return ["warn", `Replicas are moved, ${shard.replicas_to_fill} to fill`];
    if (shard.can_lose === 0) return ["warn", "Cannot lose another node"];
    return ["good", `Can lose ${plural(shard.can_lose, "more node")}`];
}

function showShard(element, shard, members) {
    const [kind, state] = judgeShard(shard, members);
    element.className = kind;
    setTexts(element, {id: shard.id, state, keys: shard.keys ?? "not known",
        tablets: shard.tablets.length});
    const led = Object.fromEntries(shard.leaders.map(leader => [leader.address, leader.tablets]));
    fill(element.querySelector("ul"), "line", shard.members.concat(shard.guests), (line, address) =>
        setText(line, `${address ?? "A removed node"} leads ${led[address] ?? 0}`));
}

function showGroups(cluster) {
    const names = {0: "0: members"};
    if (cluster.mode === "unsharded") names[DATA_GROUP] = "1: data";
    const ids = cluster.groups.map(({group}) => group);
    if (!ids.includes(shownGroup)) shownGroup = ids.find(id => id >= DATA_GROUP) ?? null;
    fill($("group"), "option", ids, (option, id) => {
        setText(option, names[id] ?? `${id}: tablet`);
        option.value = id;
    });
    if (shownGroup !== null) $("group").value = shownGroup;
    setText($("log-group"), shownGroup);
}

function showCluster(cluster, status) {
    const isSharded = cluster.mode !== null && cluster.mode !== "unsharded";
    setText($("self"), `${status.address} · version ${status.version}`);
    say($("health"), ...judge(cluster, status));
    $("open").hidden = !status.security.open;
    showGroups(cluster);
    const group = cluster.groups.find(({group: id}) => id === shownGroup);
    fill($("nodes"), "node", cluster.members,
        (element, member) => showNode(element, member, {group, status, isSharded}));
    $("shards-section").hidden = !isSharded;
    if (isSharded) {
        fill($("shards"), "shard", cluster.shards,
            (element, shard) => showShard(element, shard, cluster.members));
    }
    return group;
}

async function refresh() {
    const options = {signal: AbortSignal.timeout(STATUS_MS_MAX)};
    let answers = null;
    try {
        answers = await Promise.all([askJson("cluster", options), askJson("status", options)]);
    } catch (error) {
        say($("health"), "bad", error.code ? `Refused: ${error.message}.`
            : "This node does not answer. Below is what it last said.");
    }
    document.body.classList.toggle("stale", answers === null);
    if (answers === null) return;
    const group = showCluster(...answers);
    if (group !== undefined && isAdmin) await showLog(group);
}

async function keepFresh() {
    if (!document.hidden && $("login").hidden) await refresh().catch(console.error);
    setTimeout(keepFresh, REFRESH_MS);
}

async function moveLeadership(event) {
    const address = event.target.closest("button")?.value;
    const group = shownGroup;
    const question = `Move the leadership of group ${group} to ${address}? `
        + "Writes wait for it, usually some milliseconds.";
    if (!address || !await confirmed(question, "Move")) return;
    try {
        const body = JSON.stringify({group, address});
        const {leader} = await askJson("cluster/leader", {method: "POST", body});
        say($("moved"), "good", `The leadership of group ${group} was moved to ${leader}.`);
    } catch (error) {
        say($("moved"), "bad", reasonOf(error));
    }
}

// ---- the log ----

const keyOf = item => bytesOf(item.key, item.key_encoding);

/* What an entry does, beside its name and key. */
function detailOf(operation) {
    const {op, value, value_bytes: size, encoding} = operation;
    if (op === "txn") return operation.then.map(({op: name, ...item}) =>
        `${name} ${nameOf(keyOf(item))}`).join("\n");
    if (op === "incr") return `by ${operation.by}`;
    if (op === "configuration") return plural(operation.voters.length, "voter");
    if (value !== undefined) return nameOf(bytesOf(value, encoding));
    return size === undefined ? "" : plural(size, "byte");
}

/* An entry whose condition does not hold is in the log too, and changes nothing. */
function conditionIn({if_match: match, if_none_match: none}) {
    if (none !== undefined) return "if it does not exist";
    if (match === undefined) return "";
    return match === "*" ? "if it exists" : `if it has revision ${match}`;
}

function showBlock(element, block) {
    const operation = block.operation ?? {op: block.type};
    element.className = block.status;
    setTexts(element, {
        index: block.index,
        status: block.status,
        operation: operation.op,
        key: operation.key === undefined ? "" : nameOf(keyOf(operation)),
        detail: detailOf(operation),
        condition: conditionIn(operation),
        term: block.term,
        time: new Date(block.time).toLocaleTimeString(),
        hash: block.hash.slice(0, 8),
        previous: block.previous_hash.slice(0, 8),
    });
}

/* The log is read from the node's disk, so only when it has changed. */
async function showLog({group, last, commit, term}) {
    const state = [group, last, commit, term].join();
    if (state === logSeen) return;
    try {
        const {blocks} = await askJson(`log?group=${group}&limit=${BLOCKS_MAX}`);
        fill($("log"), "block", blocks.reverse(), showBlock);
        logSeen = state;
    } catch (error) {
        if (error.code !== "forbidden") throw error;
        isAdmin = false;
        $("log").hidden = true;
        $("log-forbidden").hidden = false;
    }
}

// ---- keys in pages ----

let prefix = "";    // percent-encoded, as are the places where pages begin
let begins = [""];  // of the pages up to the one shown
let nextBegin = null;

/* A page may end early, even without a key, and still have a next one. */
async function readPage(after) {
    let page;
    do {
        const from = after === "" ? "" : `&after=${after}`;
        page = await askJson(`kv?keys_only=1&limit=${KEYS_MAX}&prefix=${prefix}${from}`);
        after = page.next === null ? null : percent(bytesOf(page.next, page.next_encoding));
    } while (page.items.length === 0 && after !== null);
    return {keys: page.items.map(keyOf), next: after};
}

async function showKeys() {
    try {
        const {keys, next} = await readPage(begins.at(-1));
        nextBegin = next;
        fill($("keys"), "row", keys, (row, key) => {
            setText(row.querySelector("span"), nameOf(key));
            row.firstElementChild.onclick = () => {
                readKey(key);
                $("opened").scrollIntoView({block: "nearest"}); // it is far below on a phone
            };
        });
        say($("found"), "note", keys.length === 0 ? "No keys here." : `Page ${begins.length}`);
    } catch (error) {
        nextBegin = null;
        if (error.code === "forbidden") {
            $("keys").replaceChildren();
            say($("found"), "note",
                "This token may not list these keys. Enter a prefix that it may read.");
        } else {
            say($("found"), "bad", reasonOf(error));
        }
    }
    $("previous").disabled = begins.length === 1;
    $("next").disabled = nextBegin === null;
    markKey();
}

function turnPage(change) {
    change();
    return showKeys();
}

// ---- one key ----

let isChanging = false; // a write or a deletion waits for its answer

/* The key that was read: its bytes, the revision (0: it does not exist), and the line ends of its
 * text, which a text field makes "\n". */
let opened = null;

const keyField = $("reader").elements.key;
const editor = $("editor").elements;

function markKey() {
    for (const {firstElementChild: button} of $("keys").children) {
        const isOpened = opened !== null && button.textContent === nameOf(opened.key);
        button.setAttribute("aria-current", isOpened);
    }
}

function openKey(key, revision) {
    opened = {key, revision, lineEnd: "\n"};
    keyField.value = nameOf(key);
    $("delete").disabled = revision === 0;
    markKey();
}

function setWritable(isWritable) {
    editor.value.readOnly = !isWritable;
    $("write").disabled = !isWritable;
}

function closeKey() {
    opened = null;
    setWritable(true);
    $("delete").disabled = true;
    markKey();
}

/* Browsers resolve these as folders, however they are escaped. */
function pathOf(key) {
    const name = textOf(key);
    if (name === "." || name === "..") {
        throw new Refusal(400, {message: "browsers cannot ask for this key, trilith can"});
    }
    return `kv/${percent(key)}`;
}

/* Shows a value, and whether it can be edited: bytes that a text field would change cannot. */
function showValue(bytes) {
    const text = textOf(bytes);
    editor.value.value = text ?? "";
    const shown = editor.value.value;
    opened.lineEnd = text === shown ? "\n" : "\r\n";
    const isText = text !== null && text === shown.replaceAll("\n", opened.lineEnd);
    setWritable(isText);
    if (!isText) {
        const more = bytes.length > BINARY_BYTES_SHOWN ? " …" : "";
        editor.value.value = Array.from(bytes.slice(0, BINARY_BYTES_SHOWN), hex).join(" ") + more;
    }
    return isText ? "" : ", binary: in hexadecimal, and not to be changed here";
}

/* A proxy that compresses responses turns the tag "7" into W/"7" or "7-gzip". */
function revisionOf(response) {
    const digits = /^(?:W\/)?"(\d+)/.exec(response.headers.get("ETag") ?? "")?.[1];
    if (digits === undefined) {
        throw new Refusal(response.status, {message: "a proxy has removed the ETag header"});
    }
    return Number(digits);
}

/* Until the key was read it can only be created. `done` is what has been done to it before. */
async function readKey(key, done = "") {
    if (opened?.revision > 0) editor.value.value = ""; // of that key
    setWritable(true);
    openKey(key, 0);
    const asked = opened; // it is another object once another key was chosen
    say($("result"), "note", "Reading…");
    try {
        const answer = await ask(pathOf(key));
        const bytes = new Uint8Array(await answer.arrayBuffer());
        if (opened !== asked) return;
        openKey(key, revisionOf(answer));
        editor.type.value = answer.headers.get("Content-Type");
        const note = showValue(bytes);
        const size = plural(bytes.length, "byte");
        say($("result"), done && "good", `${done}Revision ${opened.revision}, ${size}${note}.`);
    } catch (error) {
        if (opened !== asked) return;
        if (error.status === 404) {
            say($("result"), "note", "This key does not exist. Write creates it.");
        } else {
            say($("result"), "bad", reasonOf(error));
        }
    }
}

/* A key that was not read is only created: nothing is overwritten that was not seen. */
function conditionOf(revision) {
    return revision > 0 ? {"If-Match": `"${revision}"`} : {"If-None-Match": "*"};
}

/* Afterwards the key is read, so that text and revision belong together whatever was clicked. */
async function writeKey(key, revision, lineEnd) {
    const body = encode(editor.value.value.replaceAll("\n", lineEnd));
    const headers = {...conditionOf(revision), "Content-Type": editor.type.value};
    say($("result"), "note", "Writing…");
    editor.value.readOnly = true;
    const {replaced} = await askJson(pathOf(key), {method: "PUT", headers, body})
        .finally(() => { editor.value.readOnly = false; });
    await readKey(key, replaced ? "Replaced. " : "Created. ");
}

async function deleteKey(key, revision) {
    if (!await confirmed(`Delete ${nameOf(key)}?`, "Delete")) return;
    say($("result"), "note", "Deleting…");
    await ask(pathOf(key), {method: "DELETE", headers: conditionOf(revision)});
    closeKey();
    say($("result"), "good", "Deleted.");
}

async function submitKey(event) {
    event.preventDefault();
    if (isChanging || !$("reader").reportValidity()) return;
    isChanging = true;
    const {key, revision, lineEnd} = opened
        ?? {key: encode(keyField.value), revision: 0, lineEnd: "\n"};
    try {
        const isDeletion = event.submitter === $("delete");
        await (isDeletion ? deleteKey(key, revision) : writeKey(key, revision, lineEnd));
        await showKeys();
    } catch (error) {
        say($("result"), "bad", error.status !== 412 ? reasonOf(error)
            : "Not done: the key exists already, or has changed. Read it first.");
    } finally {
        isChanging = false;
    }
}

// ---- events ----

$("sign-in").onsubmit = signIn;
$("sign-out").onclick = signOut;
$("sign-out").hidden = storedToken() === null;
$("group").onchange = event => {
    shownGroup = Number(event.target.value);
    refresh();
};
$("nodes").onclick = moveLeadership;
$("browse").onsubmit = event => {
    event.preventDefault();
    prefix = percent(encode(event.target.elements.prefix.value));
    turnPage(() => { begins = [""]; });
};
$("previous").onclick = () => turnPage(() => begins.pop());
$("next").onclick = () => turnPage(() => begins.push(nextBegin));
$("reader").onsubmit = event => {
    event.preventDefault();
    readKey(opened?.key ?? encode(keyField.value));
};
$("editor").onsubmit = submitKey;
keyField.oninput = closeKey;

keepFresh();
showKeys();

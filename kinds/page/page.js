'use strict';
// Takes the page anew when the node's events speak, and now and then, since what
// happens on other nodes is not among them.
const view = document.getElementById('view'), lost = document.getElementById('lost');
const subpage = view.dataset.subpage;
const sleep = ms => new Promise(done => setTimeout(done, ms));
const patience = 15000; // ms
const rest = () => document.hidden ? 5000 : 1000; // who looks waits for a second at most
document.addEventListener('visibilitychange', () => speak());
let news, speak = () => {};
const listen = () => { news = new Promise(done => { speak = done; }); };

// patch makes a like b where they differ, so that focus and selection stay.
function patch(a, b) {
	if (a.isEqualNode(b)) return;
	if (a.nodeName !== b.nodeName) { a.replaceWith(b); return; }
	if (a.nodeType !== Node.ELEMENT_NODE) { a.data = b.data; return; }
	for (const name of a.getAttributeNames()) if (!b.hasAttribute(name)) a.removeAttribute(name);
	for (const name of b.getAttributeNames()) a.setAttribute(name, b.getAttribute(name));
	const old = [...a.childNodes], now = [...b.childNodes];
	now.forEach((node, i) => { if (i < old.length) patch(old[i], node); else a.append(node); });
	old.slice(now.length).forEach(node => node.remove());
}

// The journal starts collapsed, and keeps the reader's choice across updates.
let open = location.hash === '#events';
const fold = page => page.querySelectorAll('details').forEach(d => { d.open = open; });
fold(document);
view.addEventListener('toggle', e => { open = e.target.open; }, true);
addEventListener('hashchange', () => { if (location.hash === '#events') { open = true; fold(document); } });

async function look() {
	const stop = new AbortController(), timer = setTimeout(() => stop.abort(), patience);
	try {
		const answer = await fetch('./' + subpage, { cache: 'no-store', signal: stop.signal });
		const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
		if (!page.getElementById('view')) throw answer.status;
		patch(lost, page.getElementById('lost'));
		if (!answer.ok) { document.title = page.title; return; }
		fold(page);
		patch(view, page.getElementById('view'));
		document.title = page.title;
	} catch {
		lost.hidden = false;
		document.title = 'Connection lost';
	} finally {
		clearTimeout(timer);
	}
}

async function follow() {
	for (;;) {
		try {
			const events = (await fetch('v1/events?after=' + encodeURIComponent(view.dataset.last))).body.getReader();
			while (!(await events.read()).done) speak();
		} catch { /* look says so */ }
		speak();
		await sleep(rest());
	}
}

(async () => {
	listen();
	follow();
	for (;;) {
		await Promise.race([news, sleep(rest())]);
		listen(); // what happens from here on may be missing from the answer
		const began = performance.now();
		await look();
		await sleep(4 * (performance.now() - began)); // a node with much to show has other work too
	}
})();

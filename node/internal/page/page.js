'use strict';
// Reloads the page's content in the background. It polls, and keeps no stream open: a browser allows only six
// connections to a server over HTTP/1.1, for all its tabs together.
const view = document.getElementById('view'), lost = document.getElementById('lost');
const unreachable = lost.cloneNode(true), loggedOut = document.getElementById('logged-out').content.firstElementChild;
const address = location.origin + location.pathname + view.dataset.subpage; // fetch refuses a URL with a login
const timeout = 15000, maxPause = 10000; // ms
const isErrorPage = view.childElementCount === 0; // it stands for the page that the address names, which may have another script
const sleep = ms => new Promise(done => setTimeout(done, ms));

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

// decorate adds to a newer page what a script has added to this one, so that patch keeps it; see buttons.js.
let decorate = () => {};

// refresh reports whether the node has responded.
async function refresh() {
	try {
		const response = await fetch(address, { cache: 'no-store', redirect: 'manual', signal: AbortSignal.timeout(timeout) });
		if (response.type === 'opaqueredirect' || response.status === 401) {
			patch(lost, loggedOut.cloneNode(true));
			document.title = 'Login expired';
			return true;
		}
		const page = new DOMParser().parseFromString(await response.text(), 'text/html');
		if (!page.getElementById('view')) throw response.status;
		patch(lost, page.getElementById('lost'));
		document.title = page.title;
		if (!response.ok) return false;
		if (isErrorPage && location.search) location.reload();
		fold(page);
		decorate(page);
		patch(view, page.getElementById('view'));
		return true;
	} catch {
		patch(lost, unreachable.cloneNode(true));
		lost.hidden = false;
		document.title = 'Connection lost';
		return false;
	}
}

let wake = () => {};
document.addEventListener('visibilitychange', () => { if (!document.hidden) wake(); });

(async () => {
	for (let took = 0; ;) {
		// A hidden tab only keeps its title current. A node with much to show has other work too.
		const pause = (document.hidden ? 30000 : 1000) + Math.min(4 * took, maxPause);
		await Promise.race([sleep(pause), new Promise(done => { wake = done; })]);
		const began = performance.now();
		took = await refresh() ? performance.now() - began : 0;
	}
})();

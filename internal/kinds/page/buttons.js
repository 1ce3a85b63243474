'use strict';
// Makes the buttons of jobs call the node's routes. It reads the list again only after a click, since that could search
// a whole queue.
const base = location.origin + location.pathname; // fetch refuses a URL with a login

// call returns why the request failed, or '' if it succeeded.
async function call(method, route) {
	try {
		// A redirect to a login must not count as success. Without a referrer, some browsers send no Origin either.
		const response = await fetch(new URL(route, base), { method, redirect: 'manual', referrerPolicy: 'same-origin' });
		if (response.status === 204) return '';
		const p = await response.json().catch(() => null);
		if (p?.code === 'no-item' || p?.code === 'job-gone') return 'Not done: the job has finished, or somebody else has handled it.';
		if (p?.what) return `Failed: ${p.what}: ${p.why}. Next: ${p.do}.`;
		return `Unexpected response (${response.status || 'a redirect'}). Load this page again, and log in if it asks you to.`;
	} catch {
		return 'No response, so the request may have taken effect. Load this page again to find out.';
	}
}

const rowsOf = page => [...page.querySelectorAll('#jobs tbody tr')];
const jobOf = row => row.querySelector('th a').getAttribute('href');
const showButtons = () => document.querySelectorAll('.buttons').forEach(group => { group.hidden = false; });

// refreshRows updates all rows in their places, since a click also affects dependent jobs. It reports whether it could.
async function refreshRows() {
	let page;
	try {
		const response = await fetch(base + location.search, { cache: 'no-store', redirect: 'manual' });
		page = new DOMParser().parseFromString(await response.text(), 'text/html');
	} catch {
		return false;
	}
	if (!page.getElementById('queue') || page.querySelector('#jobs > p.bad')) return false;
	const current = new Map(rowsOf(page).map(row => [jobOf(row), row]));
	for (const row of rowsOf(document)) {
		const status = row.querySelector('[role=status]'), now = current.get(jobOf(row));
		if (now) row.replaceChildren(...now.children); else clearRow(row, 'no longer listed');
		if (status) row.lastElementChild.append(status);
	}
	showButtons();
	return true;
}

// clearRow leaves only the name of a job whose state is not known.
function clearRow(row, state) {
	for (const cell of row.querySelectorAll('td')) {
		cell.className = '';
		cell.textContent = cell.dataset.head === 'State' ? state : '';
	}
}

showButtons();
document.addEventListener('click', async event => {
	const button = event.target.closest('.buttons button');
	if (!button) return;
	const { method, route, question, done } = button.dataset;
	if (question && !confirm(question)) return;
	const row = button.closest('tr'), buttons = [...button.parentElement.children];
	const status = row.querySelector('[role=status]') ?? row.lastElementChild.appendChild(document.createElement('small'));
	buttons.forEach(b => { b.disabled = true; });
	status.setAttribute('role', 'status');
	status.className = '';
	status.textContent = 'Waiting for the node…';
	const failure = await call(method, route);
	if (!await refreshRows() && !failure) clearRow(row, 'changed');
	buttons.forEach(b => { b.disabled = false; });
	row.lastElementChild.append(status);
	status.className = failure ? 'bad' : '';
	status.textContent = failure || done;
});

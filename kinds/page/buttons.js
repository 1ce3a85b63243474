'use strict';
// Makes the buttons of jobs call the node's routes. It never reloads the page, which could search a whole queue.

// call returns why the request failed, or '' if it succeeded.
async function call(method, route) {
	try {
		// A redirect to a login must not count as success. Without a referrer, some browsers send no Origin either.
		const response = await fetch(route, { method, redirect: 'manual', referrerPolicy: 'same-origin' });
		if (response.status === 204) return '';
		const p = await response.json().catch(() => null);
		if (p?.what) return `Failed: ${p.what}: ${p.why}. ` + (p.code === 'no-item' ? 'Load this page again.' : `Next: ${p.do}.`);
		return `Unexpected response (${response.status || 'a redirect'}). Load this page again, and log in if it asks you to.`;
	} catch {
		return 'No response, so the request may have taken effect. Load this page again to find out.';
	}
}

for (const group of document.querySelectorAll('.buttons')) {
	const status = group.nextElementSibling, buttons = [...group.children];
	group.hidden = false;
	for (const button of buttons) button.addEventListener('click', async () => {
		const { method, route, question, done } = button.dataset;
		if (question && !confirm(question)) return;
		buttons.forEach(b => { b.disabled = true; });
		status.className = '';
		status.textContent = 'Waiting for the node…';
		const failure = await call(method, route);
		buttons.forEach(b => { b.disabled = false; });
		group.hidden = !failure;
		status.className = failure ? 'bad' : '';
		status.textContent = failure || done;
	});
}

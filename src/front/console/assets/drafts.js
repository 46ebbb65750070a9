// Forms with unsaved edits. Each stays in the tab's memory while the user visits other views, or has to sign in again.
// The edits can contain secrets, so they are never stored.

/** @type {Map<string, HTMLElement>} */
const drafts = new Map();

addEventListener('beforeunload', (event) => drafts.size > 0 && event.preventDefault());

/** Returns the form that has unsaved edits of this subject, if there is one. @param {string} subject */
export const draftOf = (subject) => drafts.get(subject);

/** Keeps a form, and marks it as unsaved. @param {string} subject @param {HTMLElement} form */
export function keepDraft(subject, form) {
  form.classList.add('unsaved');
  drafts.set(subject, form);
}

/** @param {string} subject */
export const discardDraft = (subject) => drafts.delete(subject);

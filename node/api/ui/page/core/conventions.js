/** The attributes that name statements and queues, in current and former semantic conventions. A copy of the crate `conventions`. */

export const STATEMENT = ['db.query.text', 'db.statement'];
export const QUEUE = ['messaging.destination.name', 'messaging.destination'];

/** The attributes as TraceQL fields. @param {string[]} keys */
export const ofSpan = (keys) => keys.map((key) => `span.${key}`);

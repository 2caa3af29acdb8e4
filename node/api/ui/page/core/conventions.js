/** The attributes that name statements, queues and hosts, in current and former semantic conventions. A copy of the crate `conventions`. */

export const STATEMENT = ['db.query.text', 'db.statement'];
export const QUEUE = ['messaging.destination.name', 'messaging.destination'];
export const HOST = ['server.address', 'net.peer.name'];

/** The attributes as TraceQL fields. @param {string[]} keys */
export const ofSpan = (keys) => keys.map((key) => `span.${key}`);

/** The attributes that name peers and errors, in current and former semantic conventions. A copy of the crate `conventions`. */

export const PEER = ['service.peer.name', 'peer.service', 'server.address', 'net.peer.name', 'peer.hostname', 'http.host'];
export const URL = ['url.full', 'http.url'];
export const STATEMENT = ['db.query.text', 'db.statement'];
export const RPC_SERVICE = ['rpc.service'];
export const QUEUE = ['messaging.destination.name', 'messaging.destination'];
export const DATABASE = ['db.system.name', 'db.system'];
export const ERROR_MESSAGE = ['error.message', 'exception.message', 'grpc.error_message'];

/** The attributes as TraceQL fields. @param {string[]} keys */
export const ofSpan = (keys) => keys.map((key) => `span.${key}`);

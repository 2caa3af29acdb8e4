/** Recognises attributes that differ between any two requests, such as ids, threads and peer addresses. Pure. */

const KEYS = [
  /(^|[._-])(ids?|uu?id|pid|key|offset|fingerprint|timestamp|ip)$|[a-z]I[dD]$/,
  /^(thread|client|user_agent|network\.(peer|local)|net\.sock)\./,
  /^(url\.(full|path|query)|http\.(url|target|user_agent)|net\.peer\.port)$/,
  // The load balancer chooses the replica.
  /^(host\.name|k8s\.(pod|node)\.|cloud\.availability_zone)/,
];
/** A UUID or long hexadecimal id, an IPv4 address, or a date with a time. */
const VALUE = /^([\da-f-]{16,}|\d+(\.\d+){3}(:\d+)?|\d{4}-\d\d-\d\d[T ]\d.*)$/i;

/**
 * An attribute that only one span has is a real difference, whatever its name; so is a version that looks like an id.
 * @param {string} key
 * @param {unknown[]} values The values in both spans; `null` where one lacks it.
 */
export const isVolatile = (key, values) =>
  !values.includes(null) &&
  !/version|revision|image|feature_flag/.test(key) &&
  (KEYS.some((pattern) => pattern.test(key)) || values.every((value) => VALUE.test(String(value))));

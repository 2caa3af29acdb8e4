/**
 * Service to colour: ten hues in two tones, none of them red, which means an error. A service gets the slot of its
 * name's hash, or the next free one, and keeps it in this browser.
 */

import { el } from '../core/dom.js';
import { store, stored } from '../core/format.js';
import { minOf } from '../core/lists.js';

const HUES = 10;
const PLACES = 2 * HUES;
/** Thin lines whose hues are closer cannot be told apart. */
const HUE_STEPS_MIN = 2.5;
/** Most names remembered, and most characters of a name. */
const NAMES_MAX = 500;
const LETTERS_MAX = 200;

/** @type {Map<string, number> | undefined} */
let places;

/** @returns {Map<string, number>} */
function remembered() {
  try {
    return new Map(Object.entries(JSON.parse(stored('colours') ?? '{}')));
  } catch {
    // The stored value is invalid: colours are chosen anew.
    return new Map();
  }
}

/**
 * The slot among the 20 colours for a name, avoiding those in use.
 * @param {string} name
 * @param {Set<number>} taken
 * @returns {number}
 */
export function placeOf(name, taken) {
  let hash = 0x811c9dc5;
  for (let at = 0; at < name.length; at += 1) hash = Math.imul(hash ^ name.charCodeAt(at), 0x01000193) >>> 0;
  const all = Array.from({ length: PLACES }, (_, step) => (hash + step) % PLACES);
  return all.find((place) => !taken.has(place)) ?? hash % PLACES;
}

/** The CSS colour of a service, for both the light and the dark theme. @param {string} service */
export const colourOf = (service) => colourAt(placeOfService(service));

/** @param {string} service */
function placeOfService(service) {
  places ??= remembered();
  const place = places.get(service) ?? placeOf(service, new Set(places.values()));
  if (!places.has(service) && places.size < NAMES_MAX && service.length <= LETTERS_MAX) {
    places.set(service, place);
    store('colours', JSON.stringify(Object.fromEntries(places)));
  }
  return place;
}

/**
 * The colours of the lines of some services in one chart. A service keeps its own colour, unless an earlier line has a similar hue.
 * @param {string[]} services
 */
export function lineColours(services) {
  /** @type {number[]} */
  const taken = [];
  /** The steps of hue to the nearest line. A line in the other tone counts half a step more. @param {number} place */
  const roomAt = (place) =>
    minOf(taken.map((other) => minOf([place - other, other - place].map((steps) => ((steps + PLACES) * 3) % HUES)) + (place < HUES === other < HUES ? 0 : 0.5)));
  for (const own of services.map(placeOfService)) {
    const roomiest = Array.from({ length: PLACES }, (_, place) => place).reduce((best, place) => (roomAt(place) > roomAt(best) ? place : best), own);
    taken.push(roomAt(own) >= HUE_STEPS_MIN ? own : roomiest);
  }
  return taken.map(colourAt);
}

/** The colour of a span's bar: grey outside the reader's view. @param {{ service: string, isForeign?: boolean }} span */
export const spanColour = ({ service, isForeign }) => (isForeign ? 'var(--soft)' : colourOf(service));

/**
 * One of the 20 colours.
 * @param {number} place
 * @returns {string}
 */
export function colourAt(place) {
  // Neighbours are three hues apart, since a collision takes the next slot.
  const hue = 55 + ((place * 3) % HUES) * 30;
  const [light, dark] = place % PLACES < HUES ? [0.46, 0.66] : [0.62, 0.82];
  return `light-dark(oklch(${light} 0.14 ${hue}), oklch(${dark} 0.12 ${hue}))`;
}

/**
 * A service as it is always shown: a chip of its colour, its name, and optionally an operation.
 * @param {string} service
 * @param {string} [name]
 * @param {string} [namespace] Only if the service's name needs it
 */
export const serviceLabel = (service, name, namespace) => [
  tone(colourOf(service)),
  el('span.service', service || '(no service)', namespace !== undefined && ` (${namespace || 'no namespace'})`),
  name !== undefined && ` ${name || '(no name)'}`.slice(0, 300),
];

/** @param {string} namespace */
export const namespaceName = (namespace) => namespace || '(no namespace)';

/** A service in a heading or in the first column of a table. @param {import('../core/requests.js').ServiceId} id */
export const serviceTitle = ({ service, namespace }) => serviceLabel(service, namespace === undefined ? undefined : namespaceName(namespace));

/** @param {string} colour */
export const tone = (colour) => el('span.tone', { style: { '--service': colour } });

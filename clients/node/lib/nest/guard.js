'use strict';

const { rejectUnknownOptions } = require('../arguments.js');
const { Mesh } = require('../mesh.js');
const { createCheck, runChecks } = require('./checks.js');
const { loadCommon } = require('./framework.js');
const { SETTINGS, rulesOf, shareSettings } = require('./rules.js');

/** @import { AuthmeshModuleOptions } from '../../types/nestjs.js' */
/** @import { ExecutionContext } from './calls.js' */
/** @import { Check } from './checks.js' */

const MODULE_OPTIONS = 'AuthmeshModuleOptions';
/** Marks a context, because NestJS runs the guard for each `APP_GUARD` that names it, and each `@RequireToken`. */
const VERDICT = Symbol('authmesh.verdict');

/** Enforces the decorators. A handler without one needs a valid token. */
class AuthmeshGuard {
  /** @type {WeakMap<Function, WeakMap<Function, Check[]>>} By class and handler, which classes can inherit. */
  #checks = new WeakMap();
  #defaultChecks;
  #mesh;
  #settings;
  #messageToken;

  /**
   * @param {import('../../types/index.js').AdapterMesh} mesh
   * @param {Partial<AuthmeshModuleOptions>} [options]
   */
  constructor(mesh, { guard = {}, messageToken } = {}) {
    rejectUnknownOptions(guard, SETTINGS);
    this.#mesh = mesh;
    this.#settings = guard;
    this.#messageToken = messageToken;
    this.#defaultChecks = [createCheck(mesh, guard)];
  }

  /** @param {ExecutionContext & { [VERDICT]?: Promise<boolean> }} context */
  canActivate(context) {
    const checks = this.checksOf(context.getClass(), context.getHandler());
    if (checks.length === 0) return true;
    context[VERDICT] ??= runChecks(checks, context, this.#messageToken);
    return context[VERDICT];
  }

  /**
   * Throws if the options of a decorator are invalid.
   * @param {Function} type
   * @param {Function} [handler] Without it, only the class counts.
   */
  checksOf(type, handler) {
    const known = this.#checks.get(type)?.get(handler ?? type);
    if (known) return known;
    const rules = rulesOf(type, handler);
    const checks = rules
      ? shareSettings(rules, this.#settings).map((options) => createCheck(this.#mesh, options))
      : this.#defaultChecks;
    this.#checks.set(type, (this.#checks.get(type) ?? new WeakMap()).set(handler ?? type, checks));
    return checks;
  }
}

let isInjectable = false;

/** The class with its dependencies declared. The options are optional, so a unit test needs to provide only a mesh. */
function injectableGuard() {
  if (!isInjectable) {
    const { Dependencies, Optional } = loadCommon();
    Dependencies(Mesh, MODULE_OPTIONS)(AuthmeshGuard);
    Optional()(AuthmeshGuard, undefined, 1);
    isInjectable = true;
  }
  return AuthmeshGuard;
}

module.exports = { AuthmeshGuard, MODULE_OPTIONS, injectableGuard };

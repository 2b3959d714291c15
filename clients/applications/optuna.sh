# Optuna: creates its schema, runs a study in two threads, and copies and deletes it.
install_from pypi optuna==5.0.0 psycopg2-binary==2.9.11

export OPTUNA_STORAGE=${DATABASE_URL/postgresql/postgresql+psycopg2}
python - <<'END'
import os

import optuna


def distance(trial):
    x = trial.suggest_float("x", -5, 5)
    trial.report(x, 0)
    trial.set_user_attr("side", x < 0)
    return abs(x - 2)


storage = optuna.storages.RDBStorage(os.environ["OPTUNA_STORAGE"], heartbeat_interval=1)
storage.upgrade()
study = optuna.create_study(study_name="first", storage=storage)
study.enqueue_trial({"x": 2})
study.optimize(distance, n_trials=12, n_jobs=2)
optuna.copy_study(from_study_name="first", from_storage=storage, to_storage=storage, to_study_name="second")
optuna.delete_study(study_name="first", storage=storage)
[left] = optuna.get_all_study_summaries(storage)
assert (left.n_trials, left.best_trial.params) == (12, {"x": 2})
END
